"""Inputs for test_malformed.py. Each function `*_case` returns the mutated bytes of one connection."""

import random
import struct

from harness.wire import blob, text
from security import calls, mutate, peers
from security.calls import OP

# -- client port --

CONNECT = struct.pack(">iqiq", 0, 0, 1000, 0) + blob(bytes(16)) + b"\0"
OLD_CONNECT = CONNECT[:-1]


def request(name: str, body: bytes = b"", xid: int = 1) -> bytes:
    return struct.pack(">ii", xid, OP[name]) + body


AUTH = request("auth", struct.pack(">i", 0) + text("digest") + blob(b"alice:secret"), xid=-4)
READS = [request(name, calls.watched("/f", True)) for name in ("exists", "getData", "getChildren", "getChildren2")]
OTHERS = [
    request("getACL", text("/f")),
    request("sync", text("/")),
    request("ping", xid=-2),
    request("whoAmI"),
    request("getEphemerals", text("/")),
    request("getAllChildrenNumber", text("/")),
    request("addWatch", calls.numbered("/f", 1)),
    request("checkWatches", calls.numbered("/f", 3)),
    request("removeWatches", calls.numbered("/f", 3)),
    request("setWatches", calls.set_watches(3, "/f", "/g"), xid=-8),
    request("setWatches2", calls.set_watches(5, "/f", "/g"), xid=-8),
    request("multiRead", calls.multi(("getData", calls.watched("/f")), ("getChildren", calls.watched("/")))),
]
ACL = calls.acl(
    (31, "world", "anyone"), (3, "ip", "127.0.0.1/8"), (1, "digest", calls.digest_of("a:b")), (1, "auth", "")
)
WRITES = [
    request("create", calls.create("/f/a", ACL)),
    request("create", calls.create("/f/e", flags=1)),
    request("create2", calls.create("/f/b", flags=3)),
    request("createContainer", calls.create("/f/c", flags=4)),
    request("createTTL", calls.create("/f/t", flags=5) + struct.pack(">q", 1000)),
    request("setData", calls.set_data("/f", b"x" * 100)),
    request("setACL", calls.set_acl("/f", ACL)),
    request("delete", calls.versioned("/f/a")),
    request("reconfig", calls.reconfig(leaving="1,2")),
    request(
        "multi",
        calls.multi(
            ("check", calls.versioned("/f")),
            ("create", calls.create("/f/m")),
            ("setData", calls.set_data("/f")),
            ("delete", calls.versioned("/f/m")),
        ),
    ),
    request("create", calls.create("/zookeeper/quota/f")),
    request("create", calls.create("/zookeeper/quota/f/zookeeper_limits", data=b"count=5,bytes=500=;byteHardLimit=9")),
]
SASL = request(
    "sasl", blob(b'charset=utf-8,username="a",realm="r",nonce="n",nc=00000001,cnonce="c",response=00,qop=auth')
)
CLIENT_STREAMS = [
    [CONNECT, AUTH, *READS],
    [OLD_CONNECT, *OTHERS],
    [CONNECT, *WRITES],
    [CONNECT, SASL, *READS, *WRITES],
    [CONNECT, *WRITES, *OTHERS, request("closeSession")],
    [CONNECT, request("createSession", struct.pack(">i", 5)), request("deleteContainer", text("/f"))],
    [struct.pack(">iqiq", 0, 0, 1000, 5) + blob(bytes(16)) + b"\1"],
]
FOUR_LETTER = b"conf cons crst dirs dump envi gtmk hash isro mntr ruok srst srvr stat stmk wchc wchp wchs".split()


def client_case(rng: random.Random) -> bytes:
    if rng.random() < 0.05:
        return mutate.frame_bytes(rng, rng.choice(FOUR_LETTER) + rng.randbytes(rng.randrange(12)))
    return mutate.lengths(rng, mutate.frames(rng, rng.choice(CLIENT_STREAMS), CLIENT_STREAMS))


# -- election and quorum ports --

IDS = [0, 1, 2, 3, 4, 7, 255, -1, 2**63 - 1, -(2**63)]
SERVER_LINE = b"server.4=127.0.0.1:1:2:participant;127.0.0.1:3\nversion=100000000"


def election_streams(rng: random.Random) -> tuple[bytes, list[bytes]]:
    sid = rng.choice(IDS)
    votes = [
        peers.notification(
            state,
            rng.choice(IDS),
            rng.choice(mutate.LONGS),
            rng.choice(mutate.LONGS),
            rng.choice(mutate.LONGS),
            rng.choice([b"", SERVER_LINE]),
        )[4:]
        for state in range(5)
    ]
    rng.shuffle(votes)
    return rng.choice(
        [
            peers.initial_message(sid, "127.0.0.1:1"),
            peers.initial_message(sid, "127.0.0.1:1|[::1]:2"),
            struct.pack(">q", sid),
            struct.pack(">qqi", -65535, sid, 11) + b"127.0.0.1:1",
        ]
    ), votes


def election_case(rng: random.Random) -> bytes:
    header, votes = election_streams(rng)
    if rng.random() < 0.3:
        header = mutate.frame_bytes(rng, header)
    return header + mutate.lengths(rng, mutate.frames(rng, votes, [votes]))


def quorum_case(rng: random.Random) -> bytes:
    sid, epoch = rng.choice(IDS), rng.choice([0, 1, 2, 5, 2**31 - 1])
    kind = rng.choice([peers.FOLLOWER_INFO, peers.OBSERVER_INFO])
    zxid = rng.choice(mutate.LONGS)
    session = struct.pack(">q", rng.choice(mutate.LONGS))
    stream = [
        peers.learner_info(sid, epoch, kind),
        peers.packet(peers.ACK_EPOCH, zxid, struct.pack(">i", epoch)),
        peers.packet(peers.ACK, epoch << 32),
        peers.packet(peers.ACK, zxid),
        peers.packet(peers.PING, 0, session + struct.pack(">i", 1000)),
        peers.packet(peers.REVALIDATE, 0, session + struct.pack(">i", 1000)),
        peers.packet(peers.SYNC, 0, session + struct.pack(">ii", 1, 9)),
        *(peers.packet(peers.REQUEST, 0, session + write) for write in rng.sample(WRITES, 4)),
        *(peers.packet(kind, zxid, rng.randbytes(rng.randrange(40))) for kind in rng.sample(range(-1, 22), 4)),
    ]
    return b"".join(mutate.frames(rng, stream, [stream]))


# -- AdminServer --

HTTP_STREAMS = [
    b"GET /commands/mntr HTTP/1.1\r\nHost: h\r\n\r\n",
    b"GET /commands/set_trace_mask?traceMask=306 HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n",
    b"POST /commands/restore HTTP/1.1\r\nHost: h\r\nAuthorization: digest a:b\r\nContent-Length: 5\r\n\r\nZKSN\0",
    b"POST /commands/restore HTTP/1.1\r\nHost: h\r\nAuthorization: ip\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nZKSN\r\n0\r\n\r\n",
    b"POST /commands/restore HTTP/1.1\r\nHost: h\r\nAuthorization: ip\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\nZKS",
    b"GET /commands/snapshot HTTP/1.0\r\nAuthorization: x509\r\n\r\n",
    b"GET /dashboard/api/children?path=%2F&after=f&find=a HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: digest a:b\r\n\r\n",
    b"GET /dashboard/api/node?path=/f HTTP/1.1\r\nHost: localhost:1\r\n\r\n",
    b"GET /dashboard/api/transactions HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-For: 1.2.3.4\r\n\r\n",
    b"\x16\x03\x01\x00\x05hello",
]
HTTP_WORDS = [
    b"\r\n",
    b"\0",
    b"%",
    b"%zz",
    b"%00",
    b": ",
    b"?",
    b"&",
    b"=",
    b"99999999999999999999",
    b"Content-Length: 7\r\n",
    b"Transfer-Encoding: chunked\r\n",
    b"ffffffffffffffff\r\n",
    b"A" * 9000,
    b"Authorization: digest a:b\r\n",
    b"\xff\xfe",
]


def http_case(rng: random.Random) -> bytes:
    data = mutate.text(rng, rng.choice(HTTP_STREAMS), HTTP_WORDS)
    return data + (rng.choice(HTTP_STREAMS) if rng.random() < 0.2 else b"")
