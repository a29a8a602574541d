"""Attempts the attack of every CVE on ZooKeeper's list (https://zookeeper.apache.org/security.html) on Ferrokeeper.

A new CVE gets a test here, or an entry in cves.toml if it concerns a library that Ferrokeeper does not have.
"""

import contextlib
import socket
import ssl
import struct
import tomllib
from pathlib import Path

import pytest

from harness import jaas
from harness.authority import Authority
from harness.ports import free_ports
from harness.project import FERROKEEPER
from harness.server import SUPER_PASSWORD
from harness.session import CREATED, DATA_CHANGED, DELETED, PERSISTENT, RECURSIVE, strings
from harness.waiting import PATIENCE, eventually
from harness.wire import text
from security import calls, digest_md5, peers
from security.admin import AS_ALICE, authorized, get, set_root_acl
from security.calls import ALICE, ALL, NOBODY, OPEN, READ, Caller, acl, digest_of, superuser
from security.servers import SASL_PROVIDER, start_sole_member, start_standalone

MEMBER_PASSWORD, ROOT_PASSWORD = "mEmber55", "rOot66"
SECRETS = [MEMBER_PASSWORD, ROOT_PASSWORD, "hunter2", "D/InIHSb7yEEbrWz8b9l71RjZJU"]
QUORUM_SASL = {f"quorum.auth.{key}": "true" for key in ("enableSasl", "learnerRequireSasl", "serverRequireSasl")}


@pytest.fixture
def server(sandbox):
    return start_standalone(sandbox, kind="ferrokeeper")


@pytest.fixture
def jaas_flag(sandbox):
    return jaas.flag(
        sandbox.path,
        QuorumServer=jaas.digest(user_member=MEMBER_PASSWORD, user_other=ROOT_PASSWORD),
        QuorumLearner=jaas.digest(username="member", password=MEMBER_PASSWORD),
        Server=jaas.digest(user_super=ROOT_PASSWORD),
    )


@pytest.fixture
def leader(sandbox, jaas_flag):
    """Requires SASL of its peers. Server 2, an observer, is configured but not running."""
    observer = {"server.2": "127.0.0.1:{}:{}:observer;127.0.0.1:{}".format(*free_ports(3))}
    return start_sole_member(sandbox, QUORUM_SASL | observer, "ferrokeeper", flags=[jaas_flag])


def connect(port):
    return socket.create_connection(("127.0.0.1", port), PATIENCE)


def secrets_in(output):
    return [secret for secret in SECRETS if secret in output]


def first_int_after(sock, credentials, message):
    """Authenticates if there are credentials, and sends the message. Returns the response's first integer, or None."""
    if credentials and not digest_md5.authenticate(sock, *credentials):
        return None
    try:
        sock.sendall(message)
    except ConnectionError:
        return None
    head = digest_md5.read_exactly(sock, 4)
    return head and struct.unpack(">i", head)[0]


def accepts_learner(member, *credentials):
    with connect(member.quorum_port) as sock:
        return first_int_after(sock, credentials, peers.learner_info(2, kind=peers.OBSERVER_INFO)) == peers.LEADER_INFO


def accepts_vote(member, *credentials):
    with connect(member.election_port) as sock:
        sock.sendall(peers.initial_message(2, "127.0.0.1:1"))
        return first_int_after(sock, credentials, peers.notification(peers.LOOKING, 2)) is not None


on_both_peer_ports = pytest.mark.parametrize("accepts", [accepts_learner, accepts_vote], ids=["quorum", "election"])


def test_cve_2014_0085(sandbox, jaas_flag):
    """The server logs passwords."""
    settings = {
        "ssl.quorum.keyStore.password": "hunter2",
        "ssl.trustStore.password": "hunter2",
        "SASLAuthenticationProvider.superPassword": ROOT_PASSWORD,
    }
    options = {"flags": [jaas_flag, "-Dzookeeper.ssl.keyStore.password=hunter2"], "env": {"RUST_LOG": "trace"}}
    server = start_sole_member(sandbox, SASL_PROVIDER | QUORUM_SASL | settings, "ferrokeeper", **options)
    users = (f"alice:{ROOT_PASSWORD}", "bob:hunter2")
    root = Caller(server.port, SUPER_PASSWORD, *users)
    root.do("create", calls.create("/x", acl((ALL, "auth", "")), data=b"hunter2"))
    root.do("setData", calls.set_data("/x", b"hunter2"))
    for command in ("conf", "environment", "system_properties", "initial_configuration"):
        assert not secrets_in(get(server, f"/commands/{command}").body.decode()), command
    for user in users:
        get(server, "/commands/snapshot", f"digest {user}")
        get(server, "/dashboard/api/node?path=/x", f"digest {user}")
    with connect(server.quorum_port) as sock:
        assert digest_md5.authenticate(sock, "member", MEMBER_PASSWORD)
    assert not secrets_in(server.log())


def test_cve_2016_5017(sandbox, server):
    """A long command overflows a buffer in the C client's shell. Here the target is `ferrokeeper cli`."""

    def must_not_crash(*command, input=None):
        done = sandbox.run([FERROKEEPER, "cli", "-server", server.connect_string, *command], input=input, check=False)
        assert done.returncode >= 0
        assert "panicked" not in done.stderr

    for length in (1024, 4096, 100_000):
        must_not_crash("create", "/" + "a" * length, "x")
        must_not_crash("a" * length)
        must_not_crash("get", "/", "-" + "s" * length)
    must_not_crash(input="cmd:" + "a" * 100_000 + "\ncreate /ok x\nquit\n")
    superuser(server.port).do("exists", calls.watched("/ok"))


def test_cve_2017_5637(sandbox, server):
    """Anybody can overload a server that has many watches with wchp and wchc."""
    restricted = start_standalone(sandbox, {"4lw.commands.whitelist": "srvr"}, "ferrokeeper")
    for word in ("wchp", "wchc", "wchs", "dump", "cons"):
        assert restricted.four_letter(word) == f"{word} is not executed because it is not in the whitelist.\n"

    client = superuser(server.port)
    paths = [f"/not-there/{number:06}/{'x' * 40}" for number in range(20_000)]
    for at in range(0, len(paths), 1000):
        client.do("setWatches", struct.pack(">q", 0) + strings([]) + strings(paths[at : at + 1000]) + strings([]))
    before = server.memory_kib()
    with contextlib.ExitStack() as attackers:
        for word in [b"wchp", b"wchc"] * 40:
            attackers.enter_context(connect(server.port)).sendall(word)
        # The attackers never read their responses.
        for number in range(200):
            client.do("create", calls.create(f"/n{number}"))
            client.do("getData", calls.watched(f"/n{number}"))
        assert server.memory_kib() - before < 512 << 10
    # The server refuses long responses until it has noticed that those connections are closed.
    eventually(
        "a complete response to wchp", lambda: (server.four_letter("wchp") or "").count("\n") == 2 * len(paths) + 1
    )


@on_both_peer_ports
def test_cve_2018_8012(leader, accepts):
    """Anybody who reaches the peer ports can join the ensemble without authentication."""
    assert not accepts(leader)
    assert not accepts(leader, "member", "wrong")
    assert accepts(leader, "member", MEMBER_PASSWORD)
    superuser(leader.port).do("create", calls.create("/still-serving"))


def test_cve_2019_0201(server):
    """getACL discloses password hashes to clients without the ADMIN permission."""
    root, anonymous = superuser(server.port), Caller(server.port)
    owner = (ALL, "digest", digest_of(ALICE))
    root.do("create", calls.create("/readable", acl(owner, (READ, "world", "anyone"))))
    root.do("create", calls.create("/closed", acl(owner)))
    password_hash = digest_of(ALICE).split(":")[1].encode()
    assert password_hash not in anonymous.do("getACL", text("/readable")).data
    error, reply = anonymous.request("getACL", text("/closed"))
    assert (error, reply.data[reply.at :]) == (calls.NO_AUTH, b"")
    for path in ("/readable", "/closed"):
        assert password_hash in Caller(server.port, ALICE).do("getACL", text(path)).data
        assert password_hash not in get(server, f"/dashboard/api/node?path={path}", "ip").body


@on_both_peer_ports
def test_cve_2023_44981(leader, accepts):
    """A peer bypasses authorization with another's id, or with an id that has no host part."""
    assert accepts(leader, "member", MEMBER_PASSWORD, "member")
    for credentials in [
        ("member", MEMBER_PASSWORD, "eve@EXAMPLE.COM"),
        ("member", MEMBER_PASSWORD, "other"),
        ("other", ROOT_PASSWORD, "member"),
        ("eve@EXAMPLE.COM", ""),
        ("eve@EXAMPLE.COM", MEMBER_PASSWORD),
        ("", ""),
        ("member", ""),
        ("MEMBER", MEMBER_PASSWORD),
    ]:
        assert not accepts(leader, *credentials), credentials


def test_cve_2024_23944(server):
    """A persistent watch discloses znodes that its owner may not read."""
    root, eve = superuser(server.port), Caller(server.port)
    root.do("create", calls.create("/secret", NOBODY))
    for path in ("/secret", "/secret/plan", "/"):
        for mode in (PERSISTENT, RECURSIVE):
            eve.do("addWatch", calls.numbered(path, mode))
    root.do("create", calls.create("/secret/plan", NOBODY))
    root.do("setData", calls.set_data("/secret/plan"))
    root.do("create", calls.create("/secret/plan/b", NOBODY))
    root.do("delete", calls.versioned("/secret/plan/b"))
    root.do("delete", calls.versioned("/secret/plan"))
    assert eve.take_events() == []
    root.do("create", calls.create("/public", OPEN))
    root.do("setData", calls.set_data("/public"))
    root.do("delete", calls.versioned("/public"))
    assert [kind for kind, path in eve.take_events() if path == "/public"] == [CREATED, DATA_CHANGED, DELETED]


def test_cve_2024_51504(sandbox, server):
    """A request header spoofs the client's address for the AdminServer's IP authentication."""
    trusted = acl((ALL, "ip", "10.1.2.3"))
    names = """X-Forwarded-For X-Real-IP X-Remote-IP X-Originating-IP Client-IP True-Client-IP CF-Connecting-IP
        Proxy-Client-IP WL-Proxy-Client-IP HTTP_CLIENT_IP HTTP_X_FORWARDED_FOR HTTP_X_FORWARDED HTTP_FORWARDED_FOR
        HTTP_FORWARDED HTTP_VIA REMOTE_ADDR Forwarded""".split()
    set_root_acl(server, trusted)
    for name in names:
        for value in ("10.1.2.3", "for=10.1.2.3", "10.1.2.3, 127.0.0.1", "127.0.0.1, 10.1.2.3"):
            headers = {"Authorization": "ip", name: value}
            assert server.http("GET", "/commands/snapshot", None, headers).status == 403, headers
            assert server.http("GET", "/dashboard/api/transactions", None, headers).json()["shows_paths"] is False, (
                headers
            )

    proxied = start_standalone(sandbox, {"IPAuthenticationProvider.usexforwardedfor": "true"}, "ferrokeeper")
    set_root_acl(proxied, trusted)
    # The proxy appends its peer's address. The entries before that come from the client.
    for value, status in (("10.1.2.3, 10.9.9.9", 403), ("10.9.9.9, 10.1.2.3", 200)):
        headers = {"Authorization": "ip", "X-Forwarded-For": value}
        assert proxied.http("GET", "/commands/snapshot", None, headers).status == status, value


def test_cve_2025_58457(server):
    """Some permissions on the root, instead of all, are enough for snapshot and restore."""
    snapshot = get(server, "/commands/snapshot", AS_ALICE).body
    for permissions in range(ALL):
        set_root_acl(server, acl((permissions, "digest", digest_of(ALICE))))
        assert get(server, "/commands/snapshot", AS_ALICE).status == 403, permissions
        assert server.http("POST", "/commands/restore", snapshot, authorized(AS_ALICE)).status == 403, permissions
    set_root_acl(server, acl((ALL, "digest", digest_of(ALICE))))
    assert get(server, "/commands/snapshot", AS_ALICE).status == 200


@pytest.mark.openssl
@pytest.mark.parametrize("allow_lookup", [None, "false", "true"])
def test_cve_2026_24281(sandbox, allow_lookup):
    """Hostname verification falls back to reverse DNS, which an attacker may control."""
    authority = Authority(sandbox)
    by_address = authority.issue("server", "IP:127.0.0.1")
    by_name = authority.issue("by-name", f"DNS:{socket.gethostbyaddr('127.0.0.1')[0]}")
    settings = authority.server_settings(by_address) | {
        "ssl.clientHostnameVerification": "true",
        "ssl.allowReverseDnsLookup": allow_lookup,
        "fips-mode": "false",
    }
    start_standalone(sandbox, settings, "ferrokeeper")

    def accepts(store):
        context = authority.client_context(store)
        try:
            with connect(settings["secureClientPort"]) as plain, context.wrap_socket(plain) as secure:
                secure.sendall(b"ruok")
                return secure.recv(100) == b"imok"
        except (ssl.SSLError, ConnectionError):
            return False

    assert accepts(by_address)
    assert accepts(by_name) == (allow_lookup == "true")


@pytest.mark.openssl
def test_cve_2026_24308(sandbox, server):
    """The client logs the passwords of its configuration."""
    flags = [f"-Dzookeeper.{key}=hunter2" for key in ("ssl.keyStore.password", "ssl.trustStore.password", "superUser")]
    flags.append(f"-Dzookeeper.ssl.keyStore.location={Authority(sandbox).issue('client', 'IP:127.0.0.1')}")
    cli = [FERROKEEPER, "cli", *flags, "-server", server.connect_string]
    for command in (["ls", "/"], ["addauth", "digest", f"alice:{ROOT_PASSWORD}"], ["get", "/missing"]):
        done = sandbox.run([*cli, *command], env={"RUST_LOG": "trace"}, check=False)
        assert not secrets_in(done.stdout + done.stderr), command


def test_request_smuggling_is_refused(server):
    """An ambiguous end of a request was the cause of several CVEs of Jetty and Netty."""
    head = b"GET /commands/ruok HTTP/1.1\r\nHost: h\r\n"
    smuggled = b"POST /commands/restore HTTP/1.1\r\nHost: h\r\n\r\n"
    for headers in (
        b"Content-Length: 5\r\nTransfer-Encoding: chunked",
        b"Content-Length: 5\r\nContent-Length: 6",
        b"Content-Length: +5",
        b"Content-Length: 5, 5",
        b"Content-Length: 0x5",
        b"Content-Length: -1",
        b"Content-Length: 99999999999999999999",
        b"Transfer-Encoding: xchunked",
        b"Transfer-Encoding: chunked\r\nTransfer-Encoding: identity",
        b"Content-Length : 5",
        b" Content-Length: 5",
        b"Content-\0Length: 5",
        b"Host: other",
        b"\x0bTransfer-Encoding: chunked",
    ):
        response = b""
        with connect(server.admin_port) as sock, contextlib.suppress(ConnectionResetError):
            sock.sendall(head + headers + b"\r\n\r\n0\r\n\r\n" + smuggled)
            while chunk := sock.recv(65536):
                response += chunk
        assert not response or response.split(b" ")[1] in (b"400", b"501"), headers
        assert response.count(b"HTTP/1.1 ") <= 1, headers


def test_no_cve_is_listed_twice():
    dependencies = tomllib.loads(Path(__file__).with_name("cves.toml").read_text())["dependency"]
    cves = [cve for dependency in dependencies for cve in dependency["cves"].split()]
    cves += [name.removeprefix("test_").upper().replace("_", "-") for name in globals() if name.startswith("test_cve_")]
    assert [cve for cve in cves if cves.count(cve) > 1] == []
