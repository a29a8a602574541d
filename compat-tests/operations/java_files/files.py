"""What the tests do to `version-2`, and with Java's tools."""

import hashlib
import shutil
from pathlib import Path

from harness import java
from harness.sandbox import Sandbox
from harness.server import Server
from harness.types import Word, required
from harness.waiting import eventually

# No session expires during a test, so only the test writes transactions.
SESSION_MS = 3_600_000
LONG_SESSIONS = {"maxSessionTimeout": SESSION_MS}
# In the log of a start that does not use the state in RocksDB.
REBUILT = "loading the tree from version-2"


def zxid_of(file: Path) -> int:
    return int(file.name.split(".")[1], 16)


def snapshots(server: Server) -> list[Path]:
    """Oldest first."""
    return sorted(server.data.glob("version-2/snapshot.*"), key=zxid_of)


def logs(server: Server) -> list[Path]:
    """Oldest first."""
    return sorted(server.data_log.glob("version-2/log.*"), key=zxid_of)


def has_snapshot_after(server: Server, zxid: int) -> bool:
    """Java names a snapshot before the file is complete. A complete file ends with the path "/"."""
    return any(zxid_of(file) > zxid and file.read_bytes().endswith(b"\0\0\0\1/") for file in snapshots(server))


def take_snapshot(server: Server) -> None:
    """Needs the AdminServer."""
    zxid = server.zxid()
    assert server.http("GET", "/commands/snapshot?streaming=false", None, {"Authorization": "ip"}).status == 200
    eventually("the snapshot", lambda: has_snapshot_after(server, zxid - 1))


def quarantined(server: Server) -> list[str]:
    return sorted(copy.name for copy in server.data.glob("ferrokeeper/quarantine/*"))


def checksums(directory: Path) -> dict[Path, str]:
    """Without the lock files, which name their last holder."""
    files = (path for path in directory.rglob("*") if path.is_file() and path.name != "LOCK")
    return {path: hashlib.sha256(path.read_bytes()).hexdigest() for path in files}


def put_back(copy: Path, volume: Path) -> None:
    if volume.exists():
        shutil.rmtree(volume)
    shutil.copytree(copy, volume)


def create(server: Server, *names: str) -> int:
    """Creates a znode below the root for each name, with the name as data. Returns the zxid of the last create."""
    connection = server.connect(SESSION_MS)
    for name in names:
        connection.create(f"/{name}", name.encode())
    zxid = connection.last_zxid
    connection.close()
    return zxid


def served(server: Server) -> set[str]:
    """The names of the top-level znodes, whose data must be as `create` wrote it."""
    connection = server.connect(SESSION_MS)
    names = set(connection.children("/")) - {"zookeeper"}
    assert all(required(connection.read(f"/{name}"))[0] == name.encode() for name in names)
    connection.close()
    return names


def start_as(server: Server, kind: str) -> Server:
    server.kind = kind
    return server.start()


def refusal(server: Server) -> str:
    """The log of a start that must fail."""
    server.spawn()
    eventually(f"{server} to exit or to serve", lambda: not server.running() or server.mode())
    assert not server.running(), f"{server} serves"
    assert server.wait_exit() != 0
    return server.log()


def java_tool(sandbox: Sandbox, name: str, *arguments: Word) -> str:
    """Runs a class of Java's package `server`, and returns the output."""
    command = ["java", *java.SHORT_JVM, "-cp", java.classpath(logging=False), f"org.apache.zookeeper.server.{name}"]
    return sandbox.run([*command, *arguments]).stdout


def chop_log(sandbox: Sandbox, server: Server, zxid: int) -> None:
    """Cuts the newest log after `zxid`, with Java's LogChopper."""
    log = logs(server)[-1]
    chopped = sandbox.directory("chopped") / log.name
    java_tool(sandbox, "util.LogChopper", hex(zxid), log, chopped)
    chopped.replace(log)
