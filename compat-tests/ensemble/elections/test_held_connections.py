"""Which connections a member keeps through an election, and which it closes."""

import re
import struct

import pytest

from harness.ensemble import OVERDUE
from harness.session import AUTH, DATA_CHANGED, EPHEMERAL, SYNC, Connection, set_body
from harness.waiting import eventually
from harness.wire import CREATE, GET, PATIENCE, PING, SET, Lost, Session, blob, text

OURS = ["ferrokeeper"] * 3
REPORT = r"\d+ ms without a leader: [1-9]\d* connections held, \d+ writes resent, \d+ connections closed"
# Every permission, for the identities of the creator only.
CREATOR_ACL = struct.pack(">ii", 1, 31) + text("auth") + text("")


def connect(member):
    return Connection(member.port, PATIENCE, timeout_ms=60_000)


def watch_own_secret(member, path):
    """Returns a connection that needs its session, its identity and its watch to notice a change of `path`."""
    connection = connect(member)
    assert connection.special(-4, AUTH, struct.pack(">i", 0) + text("digest") + blob(b"me:secret"))[0] == 0
    assert connection.call(CREATE, text(path) + blob(b"") + CREATOR_ACL + struct.pack(">i", 0))[0] == 0
    assert connection.call(GET, text(path) + b"\1")[0] == 0
    return connection


def fail_over(ensemble, attempt):
    """Kills the leader, and returns the survivors. Empty if the election outlasted the hold."""
    leader = ensemble.leader()
    survivors = [member for member in ensemble if member is not leader]
    paths = {member: f"/secret{attempt}-{member.sid}" for member in survivors}
    connections = {member: watch_own_secret(member, path) for member, path in paths.items()}
    ensemble.wait_equal_zxid()
    overdue = lambda: sum(member.log().count(OVERDUE) for member in survivors)
    overdue_before = overdue()
    leader.kill()
    ensemble.leader()
    ensemble.wait_serving()
    try:
        for member, connection in connections.items():
            assert connection.call(SET, set_body(paths[member], b"new", 0))[0] == 0
            assert [event[:2] for event in connection.events] == [(DATA_CHANGED, paths[member])]
            connection.create(paths[member] + "-ephemeral", flags=EPHEMERAL)
            assert connection.call(SYNC, text("/"))[0] == 0
    except Lost:
        eventually("a long election as the reason for a lost connection", lambda: overdue() > overdue_before)
        leader.start()
        return []
    return survivors


@pytest.mark.parametrize(
    ("kinds", "observers", "settings"),
    [
        pytest.param(OURS, ["ferrokeeper"], {}, id="global sessions"),
        pytest.param(
            OURS, [], {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}, id="local sessions"
        ),
    ],
)
def test_connections_keep_sessions_identities_and_watches(start_ensemble, kinds, observers, settings):
    ensemble = start_ensemble(kinds, observers, settings=settings)
    # On a starved machine an election may take longer than connections are held.
    survivors = next(filter(None, (fail_over(ensemble, attempt) for attempt in range(5))))
    for member in survivors:
        eventually(f"{member} to report the election", lambda: re.search(REPORT, member.log()))
        metrics = member.mntr()
        assert int(metrics["election_held_connections"]) >= 1
        assert int(metrics["cnt_election_hold_time"]) >= 1


@pytest.mark.parametrize("setting", ["election.seamless=false", "forceSnapshotSync=true"])
def test_switch_and_snapshot_close_connections(start_ensemble, setting):
    ensemble = start_ensemble(OURS, settings=dict([setting.split("=")]))
    connections = {member: connect(member) for member in ensemble.followers()}
    ensemble.wait_equal_zxid()
    ensemble.leader().kill()
    (follower,) = ensemble.followers()
    ensemble.wait_serving()
    with pytest.raises(Lost, match="closed|reset|pipe"):
        connections[follower].call(PING)
    assert int(follower.mntr()["election_closed_connections"]) == 1


@pytest.mark.extended
def test_member_without_a_quorum_completes_no_sync_and_then_closes(start_ensemble):
    ensemble = start_ensemble(OURS)
    survivor = ensemble.followers()[0]
    connection = connect(survivor)
    for member in ensemble:
        if member is not survivor:
            member.kill()
    eventually(f"{survivor} to lose its leader", lambda: survivor.mode() is None)
    with pytest.raises(Lost, match="closed|reset|pipe"):
        connection.call(SYNC, text("/"))
    survivor.wait_log(OVERDUE)
    with pytest.raises(Lost, match="closed|reset|pipe"):
        connect(survivor)


@pytest.mark.extended
def test_restarted_leader_learns_a_renegotiated_timeout(start_ensemble):
    ensemble = start_ensemble(OURS)
    leader = ensemble.leader()
    holder, successor = sorted(ensemble.followers(), key=lambda member: member.sid)
    first = Connection(holder.port, PATIENCE, timeout_ms=6000)
    resumed = Connection(holder.port, PATIENCE, session=Session(first.session.id, first.session.password, 60_000))
    resumed.create("/lock", flags=EPHEMERAL)

    def outlast_first_timeout():
        dead = Connection(successor.port, PATIENCE, timeout_ms=6000)
        dead.create("/dead", flags=EPHEMERAL)
        dead.drop()
        reader = connect(successor)
        eventually("a later session to expire", lambda: not reader.exists("/dead"))
        assert reader.exists("/lock")

    outlast_first_timeout()
    successor.kill()
    successor.start()
    ensemble.wait_serving()
    # The successor knows only the logged timeout, and never hears of the client.
    outlast_first_timeout()
    ensemble.wait_equal_zxid()
    leader.kill()
    ensemble.leader()
    ensemble.wait_serving()
    outlast_first_timeout()
