"""Read-only mode: a server without a quorum serves reads to the clients that accept it."""

import hashlib
import re
import struct
import time

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NotReadOnlyCallError

from ensemble.java_client import JavaClient
from ensemble.local_sessions import LOCAL_SESSIONS, MIXES, Connection, multi_create, session_counts, session_ids
from ensemble.mixes import mixes
from harness import java
from harness.session import EPHEMERAL, SYNC, set_body
from harness.waiting import PATIENCE, eventually
from harness.wire import CREATE, CREATE2, DELETE, MULTI, PING, SET, Lost, Refused, create_body, text

pytestmark = mixes(release=MIXES)

NOT_READ_ONLY = -119


@pytest.fixture
def start_read_only(start_mix):
    def start(settings=LOCAL_SESSIONS):
        # Java reads this setting only from the command line.
        jvm = (*java.TEST_JVM, "-Dreadonlymode.enabled=true")
        return start_mix(observers=1, settings=settings | {"readonlymode.enabled": "true"}, jvm=jvm)

    return start


def isolate_follower(ensemble):
    """Kills all servers but one follower, and returns that follower once it is read-only."""
    ensemble.wait_equal_zxid()
    survivor = ensemble.followers()[-1]
    killed_at = time.monotonic()
    for server in ensemble:
        if server is not survivor:
            server.kill()
    wait_read_only(survivor)
    assert time.monotonic() - killed_at >= 2, "a server must look for a quorum for two seconds first"
    return survivor


def wait_read_only(server):
    eventually(f"{server} to be read-only", lambda: server.mode() == "read-only")


def restore_quorum(ensemble):
    for server in ensemble:
        if server.process is None:
            server.spawn()
    ensemble.wait_serving()


def durable_state(server):
    """Hashes of the logs, snapshots and epochs. Other files may change in the background."""
    durable = r"(log|snapshot)\..*|ack-mark|(accepted|current)Epoch"
    files = [path for path in server.data.rglob("*") if re.fullmatch(durable, path.name) and path.is_file()]
    assert any("log" in path.name for path in files)
    return {path: hashlib.sha256(path.read_bytes()).hexdigest() for path in files}


def test_read_only_until_the_quorum_returns(start_read_only):
    ensemble = start_read_only()
    writer = Connection(ensemble.leader())
    writer.create("/kept", b"data")
    writer.create("/owned", flags=EPHEMERAL)
    assert {server.four_letter("isro") for server in ensemble} == {"rw"}
    server = isolate_follower(ensemble)
    files, zxid = durable_state(server), server.zxid()

    assert server.four_letter("isro") == "ro"
    assert server.four_letter("ruok") == "imok"
    for command in ("srvr", "stat"):
        assert server.four_letter(command).split("\n")[1] == "READ-ONLY mode; serving only read-only clients"
    metrics = server.mntr()
    assert metrics["server_state"] == "read-only"
    assert not metrics.keys() & {"peer_state", "quorum_size"}
    assert re.findall(r"^(peerType|membership|server\.\d+)", server.four_letter("conf"), re.M) == ["peerType"]

    # The server disconnects a read-write client, a client that has seen a later zxid, and a global session.
    for options in ({}, {"read_only": True, "last_zxid": zxid + 1}, {"read_only": True, "session": writer.session}):
        with pytest.raises(Lost):
            Connection(server, **options)

    reader = Connection(server, read_only=True)
    assert reader.is_read_only
    assert reader.creator == server.sid
    assert reader.read("/kept")[0] == b"data"
    assert reader.exists("/owned")
    assert reader.children("/") == ["kept", "owned", "zookeeper"]
    for opcode, body in {
        CREATE: create_body("/new", b"", 0),
        CREATE2: create_body("/new", b"", EPHEMERAL),
        SET: set_body("/kept", b"new", -1),
        DELETE: text("/kept") + struct.pack(">i", -1),
        MULTI: multi_create(("/new", 0)),
        SYNC: text("/"),
    }.items():
        assert reader.call(opcode, body)[0] == NOT_READ_ONLY, f"opcode {opcode}"
    assert reader.read("/kept")[0] == b"data"
    assert reader.call(PING)[0] == 0
    assert session_ids(server) == ({reader.id}, {writer.id})
    assert session_counts(server) == (1, 1)

    # Read-only sessions resume, close and expire without touching the disk.
    reader = Connection(server, session=reader.session, read_only=True)
    assert reader.read("/kept")[0] == b"data"
    closed = Connection(server, read_only=True)
    closed.close()
    with pytest.raises(Refused):
        Connection(server, session=closed.session, read_only=True)
    silent = Connection(server, 1000, read_only=True)
    eventually("the silent session to expire", lambda: reader.call(PING)[0] == 0 and session_counts(server)[0] == 1)
    assert server.zxid() == zxid
    assert durable_state(server) == files
    silent.drop()

    restore_quorum(ensemble)
    with pytest.raises(Lost):
        reader.call(PING)
    assert {member.four_letter("isro") for member in ensemble} == {"rw"}
    with pytest.raises(Refused):
        Connection(server, session=reader.session)
    writer = Connection(server, session=writer.session, last_zxid=writer.last_zxid)
    assert writer.exists("/owned")
    client = Connection(server, read_only=True)
    assert not client.is_read_only
    client.create("/new")
    writer.close()
    client.close()


def has_persisted_commit(server, zxid):
    """Whether the server would know after a restart that `zxid` is committed. Java assumes that of its whole log."""
    marks = (int.from_bytes(path.read_bytes()[:8], "big") for path in server.data.rglob("commit-mark"))
    return server.kind != "ferrokeeper" or any(mark >= zxid for mark in marks)


def test_read_only_after_a_restart_without_quorum(start_read_only):
    ensemble = start_read_only()
    writer = Connection(ensemble.leader())
    writer.create("/kept", b"data")
    zxid = ensemble.wait_equal_zxid()
    server = ensemble.followers()[0]
    eventually(f"{server} to persist the commit", lambda: has_persisted_commit(server, zxid))
    ensemble.kill()
    wait_read_only(server.spawn())
    assert server.zxid() == zxid
    assert Connection(server, read_only=True).read("/kept")[0] == b"data"
    restore_quorum(ensemble)
    writer = Connection(server)
    assert writer.read("/kept")[0] == b"data"
    writer.create("/more")
    ensemble.wait_equal_zxid()


def test_no_read_only_session_without_local_sessions(start_read_only):
    ensemble = start_read_only(settings={})
    writer = Connection(ensemble.leader())
    server = isolate_follower(ensemble)
    assert server.four_letter("isro") == "ro"
    with pytest.raises(Lost):
        Connection(server, session=writer.session, read_only=True)
    # Java sends a malformed response, which raises AssertionError.
    with pytest.raises((Lost, Refused, AssertionError)):
        Connection(server, read_only=True)


@pytest.mark.java
def test_java_client_and_kazoo(sandbox, start_read_only):
    """Both clients find the read-only server, and move to a read-write server when the quorum returns."""
    ensemble = start_read_only()
    writer = Connection(ensemble.leader())
    writer.create("/kept", b"data")
    isolate_follower(ensemble)

    client = JavaClient(sandbox, "ReadOnlyClient.java", java.classpath(), ensemble)
    assert client.next_state() == "ConnectedReadOnly"
    assert client.call("get /kept") == "got data"
    assert client.call("create /java EPHEMERAL") == "error NOTREADONLY"
    read_only_session = client.call("session")

    kazoo = KazooClient(ensemble.connect_string, timeout=30, read_only=True)
    sandbox.on_close(kazoo.close)
    sandbox.on_close(kazoo.stop)
    kazoo.start(PATIENCE)
    assert kazoo.client_state == "CONNECTED_RO"
    assert kazoo.get("/kept")[0] == b"data"
    with pytest.raises(NotReadOnlyCallError):
        kazoo.create("/kazoo")

    restore_quorum(ensemble)
    while (state := client.next_state()) != "SyncConnected":
        assert state != "Expired"
    assert client.call("create /java EPHEMERAL") == "created /java"
    assert client.call("session") != read_only_session
    eventually("Kazoo to find a read-write server", lambda: kazoo.client_state == "CONNECTED")
    assert kazoo.retry(kazoo.create, "/kazoo", ephemeral=True) == "/kazoo"
