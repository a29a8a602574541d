"""Background work writes in small steps, so that the log's fsync never waits behind much data. These tests count bytes
and system calls. `bench/compare --cloud` measures the latency."""

import contextlib
import os
import re
from collections import Counter
from pathlib import Path

import pytest

from harness.preload import preload_library
from harness.server import EXIT_DISK_FAILED
from harness.waiting import eventually
from operations.admin.helpers import BY_IP

pytestmark = [pytest.mark.root, pytest.mark.strace]

STEP_BYTES = 256 << 10
# RocksDB leaves the last MiB of a compaction's table for the fsync, and one step is on its way.
COMPACTION_BYTES = (1 << 20) + 2 * STEP_BYTES
TABLE, SNAPSHOT = "ferrokeeper/state/tables/0", "ferrokeeper/state/next-snapshot.tmp"
KINDS = {
    "checkpoint": r"/tables/\d+",
    "snapshot": r"/next-snapshot\.tmp",
    "download": r"/snapshot-\d+\.tmp",
    "compaction": r"/\d+\.sst",
}


def start(sandbox, **options):
    server = sandbox.server({"admin.rateLimiterIntervalInMS": 0}, "ferrokeeper", admin=True, **options)
    eventually("the checkpoint of the empty tree", lambda: any(server.data.glob("ferrokeeper/state/db/*.sst")))
    return server, server.session()


def create_values(client):
    for number in range(6):
        client.create(f"/{number}", os.urandom(900_000))


def trace(sandbox, server, *options):
    """Attaches strace to all threads. Each writes to a file of its own."""
    tasks = Path(f"/proc/{server.process.pid}/task")
    output = f"--output={sandbox.path}/trace"
    tracer = sandbox.spawn(["strace", "-ff", "--decode-fds", f"--attach={server.process.pid}", output, *options])

    def is_attached():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            return all("TracerPid:\t0" not in (task / "status").read_text() for task in tasks.iterdir())

    eventually("strace to attach", is_attached)
    return tracer


def request(server, query):
    """With `streaming`, the server writes a checkpoint and the file for a download, and otherwise a snapshot."""
    return server.http("GET", f"/commands/snapshot?{query}", headers=BY_IP)


def compact(server, client):
    """Writes checkpoints until RocksDB compacts their tables."""
    tables = lambda: {path.name for path in server.data.glob("ferrokeeper/state/db/*.sst")}
    assert request(server, "streaming=true").status == 200
    first = tables()
    for _ in range(14):
        client.set("/0", os.urandom(900_000))
        assert request(server, "streaming=true").status == 200
    eventually("a compaction of all tables", lambda: not first <= tables())


def calls(sandbox):
    """The kind of work, the file, the name, the other arguments and the result of each call on a file of such work."""
    for output in sandbox.path.glob("trace.*"):
        for name, file, rest, result in re.findall(r"(?m)^(\w+)\(\d+<(.*?)>(.*)\) += (\d+)$", output.read_text()):
            for kind, pattern in KINDS.items():
                if re.search(pattern, file):
                    yield kind, file, name, rest, int(result)


@pytest.mark.extended
def test_background_work_leaves_little_unsynced_and_stays_in_the_cache(sandbox):
    server, client = start(sandbox)
    tracer = trace(sandbox, server, "--string-limit=0", "--trace=write,pwrite64,lseek,/sync,/fadvise")
    create_values(client)
    # The log stands still during each request. Otherwise the steps would grow with the log.
    assert request(server, "streaming=false").status == 200
    compact(server, client)
    tracer.terminate()
    tracer.wait()

    written, awaited, most = Counter(), Counter(), Counter()
    for kind, file, name, arguments, result in calls(sandbox):
        if "write" in name:
            written[file] += result
            most[kind] = max(most[kind], written[file] - awaited[file])
        elif name == "lseek" and kind == "download":
            # The file is complete, and the next download has the same name.
            written[file] = awaited[file] = 0
        elif name in ("fsync", "fdatasync") or "WAIT_AFTER" in arguments:
            awaited[file] = written[file]
        elif "WAIT_BEFORE" in arguments:
            # Waits for the previous range, and begins this one.
            awaited[file] = int(arguments.split(", ")[2]) - STEP_BYTES
        assert "DONTNEED" not in arguments, f"{file} leaves the page cache"

    # A compaction writes a large value at once.
    assert STEP_BYTES < most.pop("compaction") <= COMPACTION_BYTES + 900_000
    assert most == dict.fromkeys(("checkpoint", "snapshot", "download"), STEP_BYTES)


@pytest.mark.extended
def test_work_goes_on_where_a_sandbox_lacks_the_system_call(sandbox):
    server, client = start(sandbox, env={"LD_PRELOAD": str(preload_library("no_write_back"))})
    create_values(client)
    assert request(server, "streaming=false").status == 200
    compact(server, client)
    assert "cannot write" not in server.log()


@pytest.mark.parametrize(("file", "query"), [(TABLE, "streaming=true"), (SNAPSHOT, "streaming=false")])
def test_io_error_in_a_step_counts_as_a_failed_fsync(sandbox, file, query):
    server, client = start(sandbox)
    trace(sandbox, server, f"--trace-path={server.data / file}", "--inject=sync_file_range:error=EIO:when=1")
    with contextlib.suppress(OSError):
        create_values(client)
        request(server, query)
    assert server.wait_exit() == EXIT_DISK_FAILED
    assert "Input/output error" in server.log()
    assert [path.name for path in server.data.glob("version-2/snapshot.*")] == ["snapshot.0"]
    assert server.start().connect().exists("/0")
