"""The server takes turns with ZooKeeper 3.4 to 3.7 on the same files."""

import struct

import pytest

from harness import java
from harness.ensemble import Ensemble, Member
from harness.server import ferrokeeper
from harness.session import EPHEMERAL, GET_ACL, SEQUENTIAL, multi_body, set_body
from harness.waiting import PATIENCE
from harness.wire import DELETE, SET, create_body, text

pytestmark = pytest.mark.java

# The only create that 3.4 knows.
CREATE, MULTI = 1, 14
# No session expires during a test.
SESSION_MS = 3_600_000
SETTINGS = {"maxSessionTimeout": SESSION_MS}


def fill(server):
    """Writes some 250 transactions of all kinds, and leaves a session with an ephemeral znode open."""
    session, brief = server.session(SESSION_MS), server.session(SESSION_MS)
    session.read_timeout_s = brief.read_timeout_s = PATIENCE

    def create(by, path, flags=0):
        assert by.write(CREATE, create_body(path, path.encode(), flags))[0] == 0

    create(session, "/app")
    for i in range(80):
        create(session, f"/app/n{i}")
        session.set(f"/app/n{i}", bytes(i))
        create(session, "/app/n1/s-" if i else "/app/s-", SEQUENTIAL)
    session.delete("/app/n2")
    session.delete("/app/missing")  # logged as an error
    parts = [(CREATE, create_body("/app/m", b"1", 0)), (SET, set_body("/app/m", b"2", 0))]
    session.write(MULTI, multi_body([*parts, (DELETE, text("/app/n3") + struct.pack(">i", -1))]))
    create(brief, "/app/brief", EPHEMERAL)
    brief.close()
    create(session, "/app/ephemeral", EPHEMERAL)
    return session


def dump(session, path="/app"):
    """The data, stat and ACL of each znode."""
    found = {path: (session.get(path), session.read(GET_ACL, text(path))[1].data[16:])}
    for child in session.children(path):
        found |= dump(session, f"{path}/{child}")
    return found


@pytest.mark.parametrize(
    ("version", "snap_count"),
    # 3.4 writes no snapshot at its first start, so a young server has only a log.
    [("3.4.14", 100_000), ("3.4.14", 100), ("3.5.10", 100), ("3.6.4", 100), ("3.7.2", 100)],
)
def test_standalone_server_keeps_tree_and_sessions(start_server, version, snap_count):
    jars = java.release_classpath("zookeeper", version)
    server = start_server(SETTINGS | {"snapCount": snap_count}, "java", classpath=jars)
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
    session.set("/app", b"later")
    tree = dump(session)

    server.kill()
    server.kind = "java"
    assert server.spawn().wait_exit() != 0
    ferrokeeper("export", server.config)
    server.start()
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
    ensemble = start_ensemble(["java"] * 3, settings=SETTINGS, cls=OldEnsemble, classpath=jars)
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
