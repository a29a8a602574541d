"""A member gets a new disk while all others run Java, so that it cannot join. Follows "Replace a disk"."""

import time

import pytest

from harness.server import ferrokeeper
from harness.waiting import eventually

# Two members that both vote elect a leader in a fraction of this time.
CHANCE_TO_ELECT_S = 3


@pytest.mark.java
@pytest.mark.parametrize("kind", ["ferrokeeper", "java"])
def test_blank_member_does_not_help_a_lagging_java_member_to_lead(sandbox, kind):
    ensemble = sandbox.ensemble(["java", "java", kind])
    blank, lagging, leader = ensemble
    lagging.stop()
    leader.session().ensure("/acknowledged")
    ensemble.kill()

    blank.wipe()
    ferrokeeper("recover", blank.config, "--empty", "--yes")
    blank.edit({"db.autocreate": "false"})
    for member in (blank.spawn(), lagging.spawn()):
        eventually(f"{member} to run", lambda: member.four_letter("srvr"))
    time.sleep(CHANCE_TO_ELECT_S)
    assert (blank.mode(), lagging.mode()) == (None, None)

    leader.spawn()
    ensemble.wait_serving()
    for member in ensemble:
        assert member.session().exists("/acknowledged")
