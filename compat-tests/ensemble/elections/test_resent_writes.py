"""Writes that are in flight when the leader dies, and the fence that keeps a moved session's writes from returning."""

import pytest

from harness.ensemble import OVERDUE
from harness.session import SEQUENTIAL, SYNC, Connection
from harness.waiting import eventually
from harness.wire import CREATE, PATIENCE, PING, Lost, create_body, text

OURS = ["ferrokeeper"] * 3
WRITES = 20


def connect(member, session=None):
    return Connection(member.port, PATIENCE, timeout_ms=60_000, session=session)


def complete_through_election(ensemble, attempt):
    """Kills the leader with writes in flight at all other members. False if the election outlasted the hold."""
    leader = ensemble.leader()
    survivors = [member for member in ensemble if member is not leader]
    connections = {member: connect(member) for member in survivors}
    parents = {member: connections[member].create(f"/of{member.sid}-{attempt}") for member in survivors}
    ensemble.wait_equal_zxid()
    resent = lambda member: int(member.mntr()["election_resent_writes"])
    overdue = lambda: sum(member.log().count(OVERDUE) for member in survivors)
    resent_before, overdue_before = {member: resent(member) for member in survivors}, overdue()

    leader.pause()
    xids = {}
    for member, connection in connections.items():
        creates = [(CREATE, create_body(f"{parents[member]}/{n}-", b"", SEQUENTIAL)) for n in range(WRITES)]
        xids[member] = [connection.send(*request) for request in [(SYNC, text("/")), *creates]]
        eventually(f"{member} to forward", lambda: int(member.mntr()["outstanding_requests"]) > WRITES)
    leader.kill()
    try:
        for member, connection in connections.items():
            assert [connection.receive(xid)[0] for xid in xids[member]] == [0] * len(xids[member])
            assert connection.children(parents[member]) == sorted(f"{n}-{n:010}" for n in range(WRITES))
            eventually(f"{member} to count", lambda: resent(member) >= resent_before[member] + WRITES)
    except Lost:
        eventually("a long election as the reason for a lost connection", lambda: overdue() > overdue_before)
        leader.start()
        ensemble.wait_serving()
        return False
    return True


def test_writes_in_flight_complete_once_and_in_order(start_ensemble):
    # The frozen leader must be killed before anybody suspects it.
    ensemble = start_ensemble(OURS, ["ferrokeeper"], settings={"syncLimit": 100, "election.failureTimeoutMs": 50_000})
    assert any(complete_through_election(ensemble, attempt) for attempt in range(5))


@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_resuming_elsewhere_closes_the_old_connection(start_ensemble, kind):
    # An observer never leads, and only a Ferrokeeper leader logs fences.
    ensemble = start_ensemble(OURS, [kind])
    (observer,) = [member for member in ensemble if member.mode() == "observer"]
    old = connect(ensemble.followers()[0])
    new = connect(observer, old.session)
    new.create("/moved")
    ensemble.wait_equal_zxid()
    with pytest.raises(Lost, match="closed|reset|pipe"):
        old.call(PING)
    assert new.exists("/moved")
