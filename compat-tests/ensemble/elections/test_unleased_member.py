"""A member that takes no leases stays with a frozen leader until `syncLimit`, which is longer than this test."""

import time

import pytest

from ensemble.scenario import connected
from harness.session import EPHEMERAL, Connection
from harness.waiting import eventually
from harness.wire import PATIENCE, PING

SETTINGS = {"syncLimit": 10_000, "election.failureTimeoutMs": 4000}
SESSION_S = 10


@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_sessions_live_until_their_member_notices_the_election(start_ensemble, kind):
    ensemble = start_ensemble(["ferrokeeper"] * 3, [kind], settings=SETTINGS, start=False)
    (observer,) = ensemble.observers()
    observer.settings["election.seamless"] = "false"
    observer.configure()
    for member in ensemble:
        member.spawn()
    ensemble.wait_serving()
    frozen = ensemble.leader()
    holder = Connection(observer.port, PATIENCE, timeout_ms=SESSION_S * 1000)
    assert holder.session.timeout == SESSION_S * 1000
    holder.create("/lock", flags=EPHEMERAL)
    frozen.pause()

    voters = [member for member in ensemble.participants() if member is not frozen]

    def has_elected():
        # Java closes a connection that is idle for its session timeout.
        assert holder.special(-2, PING, b"")[0] == 0
        return {member.mode() for member in voters} == {"leader", "follower"}

    eventually("another leader", has_elected, interval=0.2)
    beyond_timeout = time.monotonic() + SESSION_S + 1
    while time.monotonic() < beyond_timeout:
        assert holder.special(-2, PING, b"")[0] == 0
        time.sleep(0.5)
    rival = connected(voters[0])
    assert rival.exists("/lock")

    frozen.kill()
    eventually("the abandoned session to expire", lambda: not rival.exists("/lock"), interval=0.2)
