"""Replication stays within `memory.limit`: snapshots need one tree, and a slow learner costs its master little."""

import os

import pytest

from ensemble.syncs import assert_synced_by, pause_during_snapshot
from harness import trees
from harness.ports import free_port
from harness.session import set_body
from harness.waiting import eventually
from harness.wire import CREATE, SET, create_body

pytestmark = pytest.mark.extended

MEMORY_MIB = 256
LARGE_BYTES = 500_000
# No timeout ends a link while a test pauses its member.
SETTINGS = {"memory.limit": f"{MEMORY_MIB}m", "initLimit": 1000, "syncLimit": 1000}
THREE = ["ferrokeeper"] * 3


def write(server, requests):
    """Sends the requests without waiting for each response. All of them must succeed."""
    connection = server.connect(60_000)
    assert {error for error, _ in trees.pipelined(connection, requests)} == {0}
    connection.close()


def fill(server, megabytes):
    data = os.urandom(LARGE_BYTES)
    write(server, [(CREATE, create_body(f"/{number}", data, 0)) for number in range(2 * megabytes)])


def overwrite(server, times, size):
    write(server, [(SET, set_body("/", os.urandom(size), -1))] * times)


def peak_mib(server):
    return server.memory_kib(peak=True) >> 10


def closed_links(server):
    return int(server.mntr()["memory_links_refusals"])


def test_snapshot_takes_the_place_of_the_tree(sandbox):
    ensemble = sandbox.ensemble(THREE, settings=SETTINGS | {"forceSnapshotSync": "true"})
    follower = ensemble.followers()[0]
    fill(ensemble.leader(), MEMORY_MIB * 55 // 100)
    ensemble.wait_equal_zxid()
    assert follower.stop() == 0
    overwrite(ensemble.leader(), 1, 1)
    follower.start()
    assert_synced_by(follower, "SNAP")
    assert peak_mib(follower) < MEMORY_MIB
    trees.compare(ensemble)


@pytest.mark.parametrize("end", ["leader dies", "follower stops", "follower dies"])
def test_interrupted_snapshot_loses_nothing(sandbox, end):
    """The follower has the only copy that is left, and must bring the ensemble back with all of the data."""
    ensemble = sandbox.ensemble(THREE, settings=SETTINGS | {"forceSnapshotSync": "true"})
    leader, (follower, other) = ensemble.leader(), ensemble.followers()
    fill(leader, 64)
    znodes = trees.compare(ensemble)
    ensemble.wait_equal_zxid()
    follower.kill()
    other.kill()
    leader.kill()
    other.wipe()

    leader.spawn()
    follower.spawn()
    pause_during_snapshot(follower, leader)
    leader.pause()
    follower.resume()
    assert_synced_by(follower, "SNAP")
    if end == "leader dies":
        leader.kill()
        follower.wait_log("loading the tree from disk again")
    else:
        follower.stop() if end == "follower stops" else follower.kill()
        leader.kill()
        follower.spawn()
    # Members that lost their data vote only when all voters are present.
    leader.wipe()
    # The two empty members would form a new ensemble if neither had heard of the follower.
    leader.spawn().wait_alarm("lost_data")
    other.spawn()
    ensemble.wait_serving()
    assert ensemble.leader() is follower
    assert trees.compare(ensemble) == znodes


def follower_and_master(sandbox, settings):
    ensemble = sandbox.ensemble(THREE, settings=settings)
    return ensemble, ensemble.followers()[0], ensemble.leader()


def observer_and_master(sandbox, settings):
    """The only follower serves the observer."""
    ensemble = sandbox.ensemble(THREE[:2], THREE[:1], settings | {"observerMasterPort": free_port()})
    (observer,), (follower,) = ensemble.observers(), ensemble.followers()
    eventually("the follower to serve the observer", lambda: follower.mntr().get("synced_observers") == "1")
    return ensemble, observer, follower


@pytest.mark.parametrize("start", [follower_and_master, observer_and_master])
def test_paused_learner_costs_little_memory_and_catches_up(sandbox, start):
    ensemble, learner, master = start(sandbox, SETTINGS)
    elections = [server.log().count("LOOKING") for server in ensemble]
    learner.pause()
    overwrite(ensemble.leader(), 3 * MEMORY_MIB, LARGE_BYTES)
    learner.resume()
    # The learner catches up while the load continues.
    overwrite(ensemble.leader(), MEMORY_MIB, LARGE_BYTES)
    # The sessions of the comparison would expire while waiting for the learner.
    ensemble.wait_equal_zxid()
    trees.compare(ensemble)
    assert [server.log().count("LOOKING") for server in ensemble] == elections
    assert closed_links(master) == 0
    for server in ensemble:
        assert peak_mib(server) < MEMORY_MIB, str(server)


def test_frozen_follower_is_dropped_when_the_budget_is_exhausted(sandbox):
    ensemble, frozen, leader = follower_and_master(sandbox, SETTINGS | {"memory.limit": "64m"})
    healthy = ensemble.followers()[1]
    # A full tree leaves the links little memory.
    fill(leader, 38)
    frozen.pause()
    overwrite(leader, 20, LARGE_BYTES)
    eventually("the leader to close a link", lambda: overwrite(leader, 5000, 1) or closed_links(leader))
    assert f"closing the connection to server {frozen.sid}: " in leader.log()
    assert "memory budget for links exhausted" in leader.log()
    assert f"closing the connection to server {healthy.sid}" not in leader.log()
    frozen.resume()
    ensemble.wait_serving()
    trees.compare(ensemble)
    assert closed_links(leader) == 1
