"""Followers serve observers (observerMasterPort), between Ferrokeeper and Java in both directions."""

import time

import pytest

from ensemble.own_addresses import EnsembleOnOwnAddresses
from ensemble.scenario import connected
from harness import trees
from harness.ports import free_port
from harness.session import EPHEMERAL
from harness.waiting import eventually

pytestmark = pytest.mark.java


@pytest.mark.parametrize(
    ("participants", "observers"),
    [
        (["ferrokeeper", "ferrokeeper", "ferrokeeper"], ["ferrokeeper", "ferrokeeper"]),
        (["java", "ferrokeeper", "ferrokeeper"], ["java", "java-3.8"]),
        (["ferrokeeper", "java", "java-3.8"], ["ferrokeeper", "java"]),
        (["java-3.8", "ferrokeeper", "java-3.9"], ["ferrokeeper", "java-3.9"]),
    ],
    ids="+".join,
)
def test_followers_serve_observers(start_ensemble, participants, observers):
    ensemble = start_ensemble(participants, observers, {"observerMasterPort": free_port()}, cls=EnsembleOnOwnAddresses)

    def synced_observers(*servers):
        return sum(int(server.mntr().get("synced_observers", 0)) for server in servers)

    leader, followers = ensemble.leader(), ensemble.followers()
    eventually(
        "all observers to sync with followers",
        lambda: (synced_observers(leader), synced_observers(*followers)) == (0, len(observers)),
    )
    check_writes_replicate(ensemble, "first")
    trees.compare(ensemble)
    check_session_on_observer(*ensemble.observers())

    for follower in followers:
        follower.kill()
        ensemble.wait_serving(*ensemble.observers())
        check_writes_replicate(ensemble, f"without-{follower.sid}")
        follower.spawn()
        ensemble.wait_serving()
    ensemble.leader().kill()
    ensemble.wait_serving()
    check_writes_replicate(ensemble, "new-leader")
    trees.compare(ensemble)

    if all(server.kind == "ferrokeeper" for server in ensemble):
        check_java_observer_disables_keeper_extensions(ensemble)


def test_master_relays_the_touches_of_a_session_that_it_has_not_logged(sandbox):
    settings = {"observerMasterPort": free_port(), "syncLimit": 1000}
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, ["ferrokeeper"], settings, cls=EnsembleOnOwnAddresses, start=False)
    for member in ensemble:
        member.set_disk_faults()
    ensemble.start()

    def is_master(server):
        return int(server.mntr().get("synced_observers", 0)) == 1

    eventually("a follower to serve the observer", lambda: any(map(is_master, ensemble.followers())))
    lagging, master = sorted(ensemble.followers(), key=is_master)
    lagging.set_disk_faults(slow_ms=3_600_000)
    session = connected(ensemble.observers()[0], 6000)
    session.ensure("/lock", b"", EPHEMERAL)
    master.kill()
    eventually("the observer to change its master", lambda: is_master(lagging))
    beyond_timeout = time.monotonic() + 10
    while time.monotonic() < beyond_timeout:
        session.ping()
        time.sleep(0.5)
    lagging.set_disk_faults()
    session.ensure("/after")
    assert session.exists("/lock")


def check_writes_replicate(ensemble, name):
    """A write through each server is visible on every server after a sync."""
    for server in ensemble.running():
        session = connected(server)
        session.ensure(f"/{name}-{server.sid}", server.kind.encode())
        session.close()
    for server in ensemble.running():
        session = connected(server)
        session.sync()
        for other in ensemble.running():
            assert session.get(f"/{name}-{other.sid}"), f"{server} lacks the write through {other}"
        session.close()


def check_session_on_observer(observer, other_observer):
    """The follower forwards the session's pings to the leader, and the session can move to another observer."""
    session = connected(observer, 4000)
    session.ensure("/mine", b"", EPHEMERAL)
    beyond_timeout = time.monotonic() + 6
    while time.monotonic() < beyond_timeout:
        session.ping()
        time.sleep(0.5)
    assert session.exists("/mine")
    session.lose()
    session.ports = lambda: [other_observer.port]
    assert session.exists("/mine")


def check_java_observer_disables_keeper_extensions(ensemble):
    """No member advertises ClickHouse Keeper's extensions while a follower serves a Java observer."""

    def advertises(server):
        session = connected(server)
        flags = session.get("/keeper/feature_flags")
        session.close()
        return flags is not None

    observer = ensemble.observers()[0]
    for kind, expected in (("java-3.9", False), ("ferrokeeper", True)):
        observer.stop()
        observer.replace(kind)
        observer.spawn()
        ensemble.wait_serving()
        eventually(
            f"the feature flags to {'appear' if expected else 'disappear'} on all members",
            lambda: all(advertises(server) == expected for server in ensemble.running()),
        )
