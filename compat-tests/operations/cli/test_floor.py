"""The floor of the benchmarks, and the counts that show what the floor does."""

import contextlib
import errno
import json
import signal
import socket
import struct

import pytest

from harness.needs import built_program
from harness.ports import free_ports
from harness.project import FERROKEEPER
from harness.server import disk_library
from harness.waiting import eventually

pytestmark = pytest.mark.floor

BENCH = [FERROKEEPER, "bench"]


def start_bare(sandbox, *options, env=None):
    """Returns a function that waits until the server listens, and returns the address."""
    (port,) = free_ports(1)
    address = f"127.0.0.1:{port}"
    sandbox.spawn([built_program("floor"), "--server", address, "--dir", sandbox.directory("bare"), *options], env=env)

    def listens():
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return address

    return lambda: eventually("the client port", listens)


@pytest.fixture
def ensemble(sandbox):
    """The client addresses of two followers and their leader."""
    quorum = f"127.0.0.1:{free_ports(1)[0]}"
    members = [start_bare(sandbox, role, quorum) for role in ("--follow", "--follow", "--lead")]
    return ",".join(address() for address in members)


def test_ensemble_serves_workloads_and_logs_alike(sandbox, ensemble):
    # The generator checks the order of responses, and that each contender is listed and notified.
    for load in ("lock --connections 5", "mixed --reads 50 --connections 6 --depth 10", "watch --connections 4"):
        options = "--ops 200 --seconds 3000 --warmup 0 --json -".split()
        assert json.loads(sandbox.run([*BENCH, *load.split(), "--server", ensemble, *options]).stdout)["done"] >= 200
    logs = [sandbox.path / name / "bare.log" for name in ("bare", "bare2", "bare3")]
    eventually("equal logs", lambda: len({log.read_bytes() for log in logs}) == 1)
    assert b"/zkload/lock/l-0000000199" in logs[0].read_bytes()


def test_no_response_before_the_sync(sandbox):
    faults = sandbox.path / "faults"
    faults.write_bytes(struct.pack("II", 0, 0))
    address = start_bare(sandbox, env={"LD_PRELOAD": disk_library(), "FAULT_DISK": faults})()
    with open(faults, "r+b") as file:
        file.write(struct.pack("II", 0, errno.EIO))
    done = sandbox.run([*BENCH, "set", "--server", address], check=False)
    assert "no answer to a session's handshake" in done.stderr


def test_sigint_ends_the_measurement(sandbox):
    options = ["--server", start_bare(sandbox)(), *"--warmup 0 --seconds 3000 --json result.json".split()]
    load = sandbox.spawn([*BENCH, "create", "--connections", "1", *options])
    eventually("a second create", lambda: b"/zkload/c00000/n00000001" in (sandbox.path / "bare/bare.log").read_bytes())
    load.send_signal(signal.SIGINT)
    assert load.wait() == 0
    assert json.loads((sandbox.path / "result.json").read_text())["done"] > 0


@pytest.mark.tracepoints
def test_counts_one_sync_for_each_write(sandbox):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    floor = sandbox.spawn([built_program("floor"), "--server", address, "--dir", sandbox.directory("bare")])
    load = [*BENCH, "set", "--server", address, *"--connections 1 --ops 300 --seconds 3000 --warmup 0 --json -".split()]
    eventually("the floor to serve", lambda: sandbox.run(load, check=False).returncode == 0)
    mount = 'cd /sys/kernel/tracing; [ -d events ] || mount -t tracefs none "$PWD"; exec "$@"'
    count = ["--pid", floor.pid, "--count", "syncs=syscalls:sys_enter_fdatasync"]
    done = sandbox.run(["unshare", "--mount", "sh", "-c", mount, "sh", *load, *count])
    assert json.loads(done.stdout)["syncs_per_op"] == pytest.approx(1, abs=0.02)
