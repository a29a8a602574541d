"""A rolling upgrade from the previous release to the binary under test, and the rollback, on the same data directories.

FERROKEEPER_PREVIOUS=PATH names the previous release's binary, which is otherwise built from the history.
"""

import signal

import pytest

from ensemble.upgrade.packets import DATA_OFFSET, Kind, kind_of
from ensemble.upgrade.rollout import Fallback, Rollout
from ensemble.upgrade.secured_rollout import SecuredRollout
from harness import trees
from harness.project import FERROKEEPER
from operations.health import out_of_reach, shown
from operations.one_volume import assert_only_its_log_serves, stopped_server
from operations.tree.raises import assert_raises

# The timeout includes the build of the previous release, beside other tests.
pytestmark = [
    pytest.mark.release,
    pytest.mark.java,
    pytest.mark.slow,
    pytest.mark.timeout(5400),
    pytest.mark.xdist_group("upgrade"),
]


@pytest.mark.parametrize(
    "start_rollout",
    [pytest.param(Rollout, id="plain"), pytest.param(SecuredRollout, id="secured", marks=pytest.mark.openssl)],
)
def test_upgrade_and_rollback(sandbox, previous, record_property, start_rollout):
    rollout = start_rollout(sandbox, previous.binary)
    rollout.roll(FERROKEEPER)
    rollout.roll(previous.binary)
    for name, count in rollout.finish().items():
        record_property(name, count)
    record_property("previous_commit", previous.commit or "")
    record_property("previous_version", sandbox.run([previous.binary, "--version"]).stdout.strip())


def test_previous_release_reads_the_events_of_a_reload(sandbox, previous):
    server = sandbox.server(kind="ferrokeeper")
    server.reload({"maxCnxns": 50})
    server.reload({"maxCnxns": "many"})
    events = sandbox.run([previous.binary, "events", "--server", server.connect_string]).stdout
    assert "maxCnxns is now 50" in events and "refused to reload" in events


def test_write_by_the_previous_release_after_a_final_snapshot_needs_its_log(sandbox, previous):
    server = stopped_server(sandbox)
    server.binary = previous.binary
    client = server.start().connect()
    assert client.exists("/first")
    client.create("/second")
    server.kill()
    server.binary = FERROKEEPER
    assert_only_its_log_serves(sandbox, server, "/second")


def test_reports_of_the_previous_release_are_relayed(sandbox, previous):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, start=False)
    new, *old = ensemble
    for member in old:
        member.binary = previous.binary
    ensemble.start()
    shown(sandbox, new.connect_string, "healthy", ["serving"] * 3, env=out_of_reach(old))


@pytest.mark.parametrize("old_id", [1, 3], ids=["follows", "leads"])
def test_load_restores_numbers_beside_the_previous_release(sandbox, previous, old_id):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, start=False)
    old = ensemble[old_id]
    old.binary = previous.binary
    ensemble.start()
    assert ensemble.leader().sid == 3
    for member in ensemble:
        assert_raises(sandbox, member, f"/through{member.sid}")
    trees.compare(ensemble)


def invert_lease_flag(packet):
    """Gives `is_mixed`, which follows two longs, the opposite meaning."""
    if kind_of(packet) != Kind.LEASE:
        return packet
    changed = bytearray(packet)
    changed[DATA_OFFSET + 16] ^= 1
    return bytes(changed)


def renumber_tree_check(packet):
    kind, unused = kind_of(packet), 1999
    return {Kind.TREECHECK: unused, unused: Kind.TREECHECK}.get(kind, kind).to_bytes(4) + packet[4:]


@pytest.mark.parametrize(
    ("change", "symptom"),
    [
        pytest.param(invert_lease_flag, "closes its connections", id="lease-field"),
        pytest.param(renumber_tree_check, "sent no TREECHECK", id="treecheck-number"),
    ],
)
def test_planted_change_of_a_packet_fails_the_upgrade(sandbox, previous, change, symptom):
    rollout = Rollout(sandbox, previous.binary, change)
    taps = rollout.taps.values()
    with pytest.raises(Fallback, match=symptom):
        rollout.roll(FERROKEEPER)
    assert any(tap.changed_on_arrival for tap in taps)

    # Among new members the same check passes, so no test of a single binary would find the change.
    for member in (rollout.middle, rollout.last):
        rollout.switch(member, FERROKEEPER, signal.SIGTERM, leader=rollout.first)
    before = sum(tap.changed_on_wire for tap in taps)
    rollout.check_additions()
    assert sum(tap.changed_on_wire for tap in taps) > before
    rollout.finish()
