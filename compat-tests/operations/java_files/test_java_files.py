"""Either server starts on the other's files.

Every znode keeps its data, ACL and stat, sessions survive, and each server accepts the digests in the other's log.
"""

import socket
import struct
from pathlib import Path

import pytest

from harness import java, trees
from harness.java_files import write_java_files, znode
from harness.server import ferrokeeper
from harness.session import multi_body
from harness.wire import CREATE, DELETE, MULTI, OPEN_ACL, blob, create_body, text
from operations.java_files.files import (
    LONG_SESSIONS,
    SESSION_MS,
    checksums,
    create,
    logs,
    refusal,
    served,
    snapshots,
    start_as,
)

pytestmark = pytest.mark.java

CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE, TRY_REMOVE = 501, 502, 503, 505
SETTINGS = LONG_SESSIONS | {
    "extendedTypesEnabled": "true",
    "snapCount": 200,  # Snapshots are taken under load, and so are fuzzy.
}


class Client:
    """Runs Files.java."""

    def __init__(self, sandbox):
        classes, jars = sandbox.directory("classes"), java.classpath(logging=False)
        flags = [f"-J{flag}" for flag in java.SHORT_JVM]
        sandbox.run(["javac", *flags, "-nowarn", "-cp", jars, "-d", classes, Path(__file__).with_name("Files.java")])
        self.sandbox = sandbox
        self.command = ["java", *java.SHORT_JVM, "-cp", f"{classes}:{jars}", "Files"]

    def fill(self, server, name):
        self.sandbox.run([*self.command, "fill", server.connect_string, name])

    def dump(self, server):
        """A line for each znode."""
        lines = self.sandbox.run([*self.command, "dump", server.connect_string]).stdout.split("\n")
        assert len(lines) > 200
        return lines


def test_every_kind_of_znode_there_and_back(sandbox, start_server):
    client = Client(sandbox)
    server = start_server(SETTINGS, "java")
    for kind in ("ferrokeeper", "java"):
        client.fill(server, f"of-{server.kind}")
        tree = client.dump(server)
        server.kill()
        if kind == "java":
            on_backup = start_server(SETTINGS, "java", start=False)
            ferrokeeper("backup", server.config, on_backup.data)
            assert client.dump(on_backup.start()) == tree
        assert client.dump(start_as(server, kind)) == tree
        assert server.mntr()["digest_mismatches_count"] == "0"


@pytest.mark.parametrize("compression", ["gz", "snappy"])
def test_there_and_back_with_compressed_snapshots(start_server, compression):
    server = start_server({"snapshot.compression.method": compression}, "java")
    create(server, "first")
    server.stop()
    create(server.start(), "second")
    server.stop()
    assert snapshots(server)[-1].suffix == f".{compression}"
    logs(server)[0].unlink()  # Only the compressed snapshot has the first write.
    create(start_as(server, "ferrokeeper"), "third")
    for kind in ("java", "ferrokeeper"):
        server.stop()
        assert served(start_as(server, kind)) == {"first", "second", "third"}


def test_java_replays_the_writes_of_clickhouse_extensions(start_server):
    server = start_server(LONG_SESSIONS, "ferrokeeper")
    create(server, "a", "a/b", "a/b/c", "x", "x/y", "tried", "kept")
    connection = server.connect(SESSION_MS)
    assert connection.read("/keeper/feature_flags")
    with_number = lambda path, number: text(path) + struct.pack(">i", number)
    parts = [
        (CHECK_NOT_EXISTS, with_number("/missing", -1)),
        (CREATE_IF_NOT_EXISTS, create_body("/kept", b"ignored", 0)),
        (CREATE_IF_NOT_EXISTS, create_body("/of-multi", b"of-multi", 0)),
        (TRY_REMOVE, with_number("/missing", -1)),
        (REMOVE_RECURSIVE, with_number("/x", 100)),
    ]
    for request in [
        (CREATE_IF_NOT_EXISTS, create_body("/new", b"new", 0)),
        (CREATE_IF_NOT_EXISTS, create_body("/new", b"ignored", 0)),
        (REMOVE_RECURSIVE, with_number("/a", 100)),
        (TRY_REMOVE, with_number("/tried", -1)),
        (TRY_REMOVE, with_number("/tried", -1)),
        (MULTI, multi_body(parts)),
    ]:
        assert connection.call(*request)[0] == 0
    tree = trees.dump(server.connect(SESSION_MS))
    server.kill()
    assert [file.name for file in snapshots(server)] == ["snapshot.0"]

    assert served(start_as(server, "java")) == {"kept", "new", "of-multi"}
    assert trees.dump(server.connect()) == tree
    assert server.mntr()["digest_mismatches_count"] == "0"


def test_failed_starts_leave_the_files_to_java(start_server):
    server = start_server({}, "java")
    create(server, "before")
    files = checksums(server.data / "version-2")
    # With another port, only the open log shows that Java runs.
    rival = start_server({"dataDir": server.data}, "ferrokeeper", start=False)
    assert "Two servers on one directory" in refusal(rival)
    assert checksums(server.data / "version-2") == files
    create(server, "after")
    server.kill()

    rival = start_server({"dataDir": server.data}, "ferrokeeper", start=False, admin=True)
    with socket.create_server(("127.0.0.1", rival.admin_port)):
        assert rival.spawn().wait_exit() != 0
    assert served(server.start()) == {"before", "after"}


def test_java_starts_on_a_restored_backup(sandbox, start_server):
    source = start_server({}, "ferrokeeper")
    create(source, "saved")
    source.stop()
    ferrokeeper("backup", source.config, sandbox.path / "backup")
    server = start_server({}, "java", start=False)
    server.configure()
    ferrokeeper("restore", sandbox.path / "backup", server.config)
    create(server.start(), "later")
    server.kill()
    assert served(start_as(server, "ferrokeeper")) == {"saved", "later"}


def test_whole_ensemble_switches_at_once(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3)
    names = set()
    # The member that stays with Ferrokeeper must accept the two that return.
    for kinds in (["java"] * 2, ["ferrokeeper"] * 3):
        name = f"before-{kinds[0]}"
        names.add(name)
        create(ensemble.leader(), name)
        for member in ensemble:
            member.stop()
        for member, kind in zip(ensemble, kinds):
            member.kind = kind
            member.spawn()
        ensemble.wait_serving()
        assert all(served(member) == names for member in ensemble.running())
    assert not any("data_may_be_lost" in member.alarms() for member in ensemble)


def test_subtree_that_was_recreated_during_a_snapshot_has_its_new_data(start_server):
    """The snapshot has the old /a above the new /a/b and /a/b/c, so the log deletes znodes that have children."""
    server, paths = start_server(start=False), ["/a", "/a/b", "/a/b/c"]
    snapshot = [
        znode("/a", b"old", czxid=1, cversion=1, pzxid=2),
        znode("/a/b", b"new", czxid=6, cversion=1, pzxid=7),
        znode("/a/b/c", b"new", czxid=7, pzxid=7),
    ]
    log = [(DELETE, text("/a/b")), (DELETE, text("/a"))]
    log += [(CREATE, text(path) + blob(b"new") + OPEN_ACL + struct.pack(">?i", False, 1)) for path in paths]
    write_java_files(server.data, 2, snapshot, log)

    client = server.start().connect()
    assert [(data, stat.czxid) for data, stat in map(client.read, paths)] == [(b"new", 5), (b"new", 6), (b"new", 7)]
