"""A purge frees the space of large files in steps. strace shows the system calls, and makes one fail."""

import contextlib
import re
from pathlib import Path

import pytest

from harness.server import EXIT_DISK_FAILED
from harness.waiting import eventually
from harness.wire import Lost

pytestmark = [pytest.mark.release, pytest.mark.strace, pytest.mark.root]

SNAPSHOT_TXNS = 300
STEP_BYTES = 2 << 20
SEQUENTIAL = 2


def thread_name(task):
    """`None` if the thread has ended."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return (task / "comm").read_text().strip()


class Site:
    """A server with three snapshots of over 5 MB. The next snapshot makes the oldest obsolete."""

    def __init__(self, sandbox):
        if sandbox.run(["findmnt", "--types=ext4,xfs", "--target", sandbox.path], check=False).returncode:
            pytest.skip("needs ext4 or XFS")
        self.sandbox = sandbox
        self.server = sandbox.server({"snapCount": SNAPSHOT_TXNS, "maxSessionTimeout": 3_600_000}, "ferrokeeper")
        self.directory = self.server.data / "version-2"
        self.client = self.server.connect(3_600_000)
        for _ in range(5):
            self.client.create("/large", bytes(1_000_000), SEQUENTIAL)
        for count in (1, 2, 3):
            self.make_snapshot_due()
            eventually("a snapshot", lambda: self.server.log().count("Snapshot taken") == count)
        eventually("the purge of the empty snapshot", lambda: not (self.directory / "snapshot.0").exists())
        self.oldest = min(self.directory.glob("snapshot.*"), key=lambda path: int(path.suffix[1:], 16))

    def make_snapshot_due(self):
        for _ in range(SNAPSHOT_TXNS):
            self.client.create("/small", b"", SEQUENTIAL)

    def trace(self, *options):
        """Attaches strace to the thread that purges, and returns the file with its output."""
        tasks = Path(f"/proc/{self.server.process.pid}/task").iterdir()
        task = next(task for task in tasks if thread_name(task) == "checkpoint")
        trace = self.sandbox.path / "trace"
        self.sandbox.spawn(["strace", "--decode-fds", f"--attach={task.name}", f"--output={trace}", *options])
        eventually("strace to attach", lambda: "TracerPid:\t0" not in (task / "status").read_text())
        return trace


def test_obsolete_snapshot_shrinks_in_steps(sandbox):
    site = Site(sandbox)
    size = site.oldest.stat().st_size
    trace = site.trace("--trace=ftruncate")
    site.make_snapshot_due()
    sizes = lambda: [int(each) for each in re.findall(rf"{site.oldest.name}\b.*deleted.*, (\d+)\)", trace.read_text())]
    eventually("the last step", lambda: 0 in sizes())
    assert sizes() == [*range(size - STEP_BYTES, 0, -STEP_BYTES), 0]


def test_failed_fsync_in_a_purge_stops_the_server(sandbox):
    site = Site(sandbox)
    # The directory's first fsync belongs to the new snapshot.
    site.trace(f"--trace-path={site.directory}", "--inject=fsync:error=EIO:when=2")
    with contextlib.suppress(Lost):
        site.make_snapshot_due()
    assert site.server.wait_exit() == EXIT_DISK_FAILED
    assert not site.oldest.exists()
    assert site.server.start().connect().exists("/large0000000000")
