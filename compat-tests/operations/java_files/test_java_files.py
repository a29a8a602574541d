"""`import` and `export` carry a data directory from Java to Ferrokeeper and back.

Every znode keeps its data, ACL and stat, sessions survive, and each server accepts the digests in the other's log.
"""

import contextlib
import hashlib
import struct
from pathlib import Path

import pytest

from harness import java
from harness.java_files import write_java_files, znode
from harness.project import FERROKEEPER
from harness.server import ferrokeeper
from harness.waiting import eventually
from harness.wire import CREATE, DELETE, OPEN_ACL, blob, text

pytestmark = pytest.mark.java

SETTINGS = {
    "extendedTypesEnabled": "true",
    "snapCount": 200,  # Snapshots are taken under load, and so are fuzzy.
    "maxSessionTimeout": 3_600_000,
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


def test_import_export_and_import_again(sandbox, start_server, subtests):
    client = Client(sandbox)

    @contextlib.contextmanager
    def running(server, kind):
        """Ends with SIGKILL, so that the server writes nothing on shutdown."""
        server.kind = kind
        server.start()
        if kind == "ferrokeeper":
            server.wait_log("a copy of version-2 is no backup")
        yield
        with subtests.test(f"{server.directory.name}, run {server.runs}: {kind} finds no digest mismatch"):
            assert server.mntr()["digest_mismatches_count"] == "0"
        # The last transaction may have started a snapshot, and `import` warns about a truncated one.
        eventually("Java's snapshot to end", lambda: "Snapshot Thread" not in thread_names(server))
        server.kill()

    original = start_server(SETTINGS, start=False)
    with running(original, "java"):
        client.fill(original, "one")
        tree = client.dump(original)
    java_files = checksums(original.data / "version-2")

    with subtests.test("import has no warnings, and leaves Java's files unchanged"):
        ferrokeeper("import", original.config)
        assert checksums(original.data / "version-2") == java_files
    with subtests.test("import refuses to overwrite data"):
        assert sandbox.run([FERROKEEPER, "import", original.config], check=False).returncode != 0
    with running(original, "ferrokeeper"), subtests.test("the imported tree equals Java's"):
        assert client.dump(original) == tree
    with running(original, "ferrokeeper"):
        client.fill(original, "two")
        tree = client.dump(original)

    with subtests.test("the server keeps Java's files"):
        assert checksums(*original.data.glob("version-2.until-*")) == java_files

    exported = start_server(SETTINGS, start=False)
    ferrokeeper("export", original.config, exported.data)
    with running(exported, "java"), subtests.test("the exported tree equals Ferrokeeper's"):
        assert client.dump(exported) == tree
    with running(exported, "java"):
        client.fill(exported, "three")
        tree = client.dump(exported)

    ferrokeeper("import", exported.config)
    with running(exported, "ferrokeeper"), subtests.test("a directory with files of both servers is imported"):
        assert client.dump(exported) == tree


def test_import_is_refused_while_java_runs(sandbox, start_server):
    server = start_server({}, "java")

    def refusal():
        done = sandbox.run([FERROKEEPER, "import", server.config], check=False)
        assert done.returncode != 0
        return done.stderr

    # Java opens a log only at the first write.
    assert f"port {server.port} is in use" in refusal()
    client = server.connect()
    client.create("/before")
    assert f"process {server.process.pid} is writing" in refusal()
    client.create("/after")

    server.kill()
    ferrokeeper("import", server.config)
    server.kind = "ferrokeeper"
    assert server.start().connect().children("/") == ["after", "before", "zookeeper"]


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


def checksums(directory):
    """By file name."""
    found = {}
    for path in directory.iterdir():
        with open(path, "rb") as file:
            found[path.name] = hashlib.file_digest(file, "sha256").hexdigest()
    return found


def thread_names(server):
    names = set()
    for task in Path(f"/proc/{server.process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has just exited.
            names.add((task / "comm").read_text().strip())
    return names
