"""A member does without its marks on a full disk, but an I/O error stops it. strace makes their fsync fail."""

from pathlib import Path

import pytest

from harness.server import EXIT_DISK_FAILED
from harness.waiting import eventually

pytestmark = [pytest.mark.strace, pytest.mark.root]


def are_all_threads_traced(pid):
    try:
        return all("TracerPid:\t0" not in (task / "status").read_text() for task in Path(f"/proc/{pid}/task").iterdir())
    except FileNotFoundError, ProcessLookupError:  # A thread has just ended.
        return False


@pytest.mark.parametrize("name", ["commit-mark", "snapshot-mark"])
@pytest.mark.parametrize("error", ["EIO", "ENOSPC"])
def test_fsync_of_a_mark_fails(sandbox, start_ensemble, name, error):
    ensemble = start_ensemble(["ferrokeeper"] * 3)
    member = ensemble.followers()[0]
    mark = member.data / "ferrokeeper/state" / name
    ensemble.leader().session().create("/before")
    eventually("the mark", mark.exists)
    pid = member.process.pid
    injection = [f"--trace-path={mark}.tmp", f"--inject=fsync:error={error}"]
    tracer = sandbox.spawn(["strace", "--follow-forks", f"--attach={pid}", *injection])
    eventually("strace to attach", lambda: are_all_threads_traced(pid))

    # The member writes a missing mark anew.
    mark.unlink()
    ensemble.leader().session().create("/after")

    if error == "EIO":
        assert member.wait_exit() == EXIT_DISK_FAILED
        assert "Input/output error" in member.log()
        member.start()
    else:
        eventually("a warning", lambda: "No space left" in member.log())
        tracer.terminate()
    eventually("the mark", mark.exists)
    session = member.session()
    session.sync()
    assert session.exists("/after")
