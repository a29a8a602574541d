"""The server takes turns with ZooKeeper 3.4 to 3.7 on the same files."""

import struct
import time
from signal import SIGKILL, SIGTERM

import pytest

from harness import java
from harness.ensemble import Ensemble, Member
from harness.session import EPHEMERAL, GET_ACL, SEQUENTIAL, multi_body, set_body
from harness.waiting import PATIENCE, eventually
from harness.wire import CREATE2, DELETE, SET, create_body, text
from operations.java_files.files import LONG_SESSIONS, SESSION_MS, start_as

pytestmark = pytest.mark.java

# The only create that 3.4 knows.
CREATE, MULTI = 1, 14


def fill(server, top="/app"):
    """Writes some 250 transactions of all kinds, and leaves a session with an ephemeral znode open."""
    session, brief = server.session(SESSION_MS), server.session(SESSION_MS)
    session.read_timeout_s = brief.read_timeout_s = PATIENCE

    def create(by, path, flags=0):
        assert by.write(CREATE, create_body(path, path.encode(), flags))[0] == 0

    create(session, top)
    for i in range(80):
        create(session, f"{top}/n{i}")
        session.set(f"{top}/n{i}", bytes(i))
        create(session, f"{top}/n1/s-" if i else f"{top}/s-", SEQUENTIAL)
    session.delete(f"{top}/n2")
    session.delete(f"{top}/missing")  # logged as an error
    parts = [(CREATE, create_body(f"{top}/m", b"1", 0)), (SET, set_body(f"{top}/m", b"2", 0))]
    session.write(MULTI, multi_body([*parts, (DELETE, text(f"{top}/n3") + struct.pack(">i", -1))]))
    create(brief, f"{top}/brief", EPHEMERAL)
    brief.close()
    create(session, f"{top}/ephemeral", EPHEMERAL)
    return session


def dump(session, path="/app"):
    """The data, stat and ACL of each znode."""
    found = {path: (session.get(path), session.read(GET_ACL, text(path))[1].data[16:])}
    for child in session.children(path):
        found |= dump(session, f"{path}/{child}")
    return found


@pytest.mark.parametrize(
    ("version", "snap_count", "how"),
    # 3.4 writes no snapshot at its first start, so a young server has only a log.
    [
        ("3.4.14", 100_000, SIGKILL),
        ("3.4.14", 100, SIGTERM),
        ("3.4.14", 100, SIGKILL),
        pytest.param("3.5.10", 100, SIGKILL, marks=pytest.mark.release),
        pytest.param("3.6.4", 100, SIGKILL, marks=pytest.mark.release),
        pytest.param("3.7.2", 100, SIGKILL, marks=pytest.mark.release),
    ],
)
def test_standalone_server_keeps_tree_and_sessions(start_server, version, snap_count, how):
    jars = java.release_classpath("zookeeper", version)
    server = start_server(LONG_SESSIONS | {"snapCount": snap_count}, "java", classpath=jars)
    session = fill(server)
    tree = dump(session)
    assert "/app/m" in tree
    server.kill()

    server.kind = "ferrokeeper"
    server.start()
    assert dump(session) == tree
    session.close()
    session = server.session(SESSION_MS)
    assert session.exists("/app/ephemeral") is None
    # 3.4 can neither serve nor replay a create2, whichever server has logged the transaction.
    if not version.startswith("3.4"):
        session.create("/app/create2")
    later = fill(server, "/app/later")
    tree = dump(session)

    server.stop(how)
    start_as(server, "java")
    assert dump(session) == tree
    later.lose()
    later.close()
    tree = dump(session)
    assert "/app/later/ephemeral" not in tree

    server.kill()
    start_as(server, "ferrokeeper")
    assert dump(session) == tree


class OldMember(Member):
    """A member with the syntax of 3.4, where a server line has no client port."""

    @property
    def line(self):
        return f"server.{self.sid}=127.0.0.1:{self.quorum_port}:{self.election_port}"

    def default_settings(self):
        return super().default_settings() | {"clientPort": self.port, "clientPortAddress": "127.0.0.1"}


class OldEnsemble(Ensemble):
    member = OldMember


def test_stopped_ensemble_keeps_tree_and_sessions(start_ensemble):
    jars = java.release_classpath("zookeeper", "3.4.14")
    ensemble = start_ensemble(["java"] * 3, settings=LONG_SESSIONS, cls=OldEnsemble, classpath=jars)
    session = fill(ensemble.leader())
    tree = dump(session)
    ensemble.kill()

    for member in ensemble:
        member.kind = "ferrokeeper"
        member.spawn()
    ensemble.wait_serving()
    assert dump(session) == tree
    for member in ensemble:
        assert dump(member.session()) == tree

    fill(ensemble.leader(), "/app/later")
    session.sync()
    tree = dump(session)
    ensemble.kill()
    for member in list(ensemble)[:2]:
        member.kind = "java"
        member.spawn()
    ensemble.wait_serving()
    for member in ensemble.running():
        assert dump(member.session()) == tree


@pytest.mark.release
def test_follower_that_rejoins_in_a_loop_is_logged_once_a_minute(start_ensemble):
    jars = java.release_classpath("zookeeper", "3.4.14")
    kinds = ["ferrokeeper", "ferrokeeper", "java"]
    ensemble = start_ensemble(kinds, settings={"syncLimit": 120}, cls=OldEnsemble, classpath=jars)
    leader = ensemble.leader()
    connection = leader.connect()
    ensemble.wait_equal_zxid()
    leader.wait_log("server 1 joins")
    before, began = leader.log(), time.monotonic()
    # 3.4 cannot read this transaction.
    connection.call(CREATE2, create_body("/new", b"", 0))
    eventually("many attempts", lambda: int(leader.mntr()["diff_count"]) > 50)
    lines = [line for line in leader.log().removeprefix(before).splitlines() if "server 1 " in line]
    attempts = [line for line in lines if "server 1 left: " not in line]
    assert len(lines) - len(attempts) <= 1
    assert 1 <= len(attempts) <= 1 + (time.monotonic() - began) // 60, lines
    assert "server 1 left before it had joined" in attempts[0]
