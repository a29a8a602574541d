"""Beside a member that takes no leases, the ensemble elects as ZooKeeper does."""

import time

import pytest

from harness.session import EPHEMERAL, Connection
from harness.waiting import eventually
from harness.wire import PATIENCE, PING, Lost

FAILURE_TIMEOUT_S = 2
SESSION_S = 12
# syncLimit is longer than the test.
SETTINGS = {"syncLimit": 10_000, "election.failureTimeoutMs": FAILURE_TIMEOUT_S * 1000}


@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
@pytest.mark.extended
def test_frozen_leader_stays_and_an_election_closes_connections(start_ensemble, kind):
    ensemble = start_ensemble(["ferrokeeper"] * 3, [kind], settings=SETTINGS, start=False)
    (observer,) = ensemble.observers()
    observer.settings["election.seamless"] = "false"
    ensemble.start()
    frozen, followers = ensemble.leader(), ensemble.followers()
    # A follower keeps its lease until a quorum is known to have heard of the observer, which takes three heartbeats.
    # An expiry proves that a quorum has answered those of a whole session timeout.
    silent = Connection(frozen.port, PATIENCE, timeout_ms=2000).create("/silent", flags=EPHEMERAL)
    witness = frozen.session()
    eventually("a silent session to expire", lambda: not witness.exists(silent), interval=0.2)
    holders = [Connection(member.port, PATIENCE, timeout_ms=SESSION_S * 1000) for member in (observer, *followers)]
    locks = [holder.create(f"/lock-{holder.session.id}", flags=EPHEMERAL) for holder in holders]

    frozen.pause()
    beyond_lease = time.monotonic() + SESSION_S / 4 + FAILURE_TIMEOUT_S
    while time.monotonic() < beyond_lease:
        assert {holder.special(-2, PING, b"")[0] for holder in holders} == {0}
        assert {member.mode() for member in followers} == {"follower"}
        time.sleep(0.2)

    frozen.kill()
    rival = ensemble.leader().session()
    assert all(rival.exists(lock) for lock in locks)
    for holder in holders[1:]:
        with pytest.raises(Lost, match="closed|reset|pipe"):
            holder.call(PING)

    # Without the observer, a frozen leader is replaced again.
    observer.kill()
    frozen.start()
    ensemble.wait_serving()
    leader, followers = ensemble.leader(), ensemble.followers()
    eventually("the abandoned sessions to expire", lambda: not any(rival.exists(lock) for lock in locks), interval=0.2)
    leader.pause()
    eventually("another leader", lambda: {member.mode() for member in followers} == {"leader", "follower"})


@pytest.mark.java
@pytest.mark.quick
def test_connections_are_not_held_after_a_java_leader(start_ensemble):
    ensemble = start_ensemble(["java", "ferrokeeper", "ferrokeeper"])
    connections = [member.connect() for member in ensemble.followers()]
    ensemble.leader().kill()
    ensemble.leader()
    for connection in connections:
        with pytest.raises(Lost, match="closed|reset|pipe"):
            connection.call(PING)
