"""The repair of a Java server that cannot restart after it was killed during a sync."""

import pytest

from ensemble.faults.members import repair_current_epoch


@pytest.mark.parametrize(
    ("log", "repaired", "epoch"),
    [
        ("java.io.IOException: The current epoch, 4, is older than the last zxid, 21474836740\n", True, "5"),
        ("INFO LOOKING\n", False, "4"),
    ],
    ids=["behind", "healthy"],
)
def test_repair_current_epoch(sandbox, log, repaired, epoch):
    file = sandbox.path / "currentEpoch"
    file.write_text("4")
    assert repair_current_epoch(sandbox.path, log) == repaired
    assert file.read_text() == epoch
