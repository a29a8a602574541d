"""Tools that take long report their progress on stderr, also to a file."""

import hashlib
import os
import re

from harness.project import FERROKEEPER
from harness.server import ferrokeeper
from harness.waiting import eventually


def block_on(file):
    """Replaces a file by a pipe without a writer, so that a reader waits."""
    file.unlink(missing_ok=True)
    os.mkfifo(file)


def expect_empty_snapshot(manifest):
    """Gives the snapshot the size of a pipe, because a file of another size is not read."""
    body = re.sub(r"(?m)^(snapshot \S+ \S+) \d+", r"\1 0", manifest.read_text().rpartition("end ")[0])
    manifest.write_text(f"{body}end {hashlib.sha256(body.encode()).hexdigest()}\n")


def test_slow_tools_report_progress(sandbox, start_server):
    stopped, frozen = start_server({}, "ferrokeeper"), start_server({}, "ferrokeeper")
    stopped.connect().create("/a")
    stopped.stop()
    ferrokeeper("backup", stopped.config, sandbox.path / "backup")
    block_on(*sandbox.path.glob("backup/version-2/snapshot.*"))
    expect_empty_snapshot(sandbox.path / "backup/MANIFEST")
    block_on(stopped.data / "version-2/acceptedEpoch")
    frozen.pause()
    commands = {
        "recover": [stopped.config, "--dry-run"],
        "restore": ["backup", "--verify"],
        "backup": ["--server", frozen.connect_string, "remote"],
    }
    with open(sandbox.path / "stdout", "w") as stdout:
        for name, arguments in commands.items():
            sandbox.spawn([FERROKEEPER, name, *arguments], log=name, stdout=stdout)
    for name in commands:
        stderr = sandbox.path / f"{name}.log"
        eventually(f"progress of {name}", lambda: stderr.read_text().startswith("progress: "))
    assert (sandbox.path / "stdout").read_text() == ""
