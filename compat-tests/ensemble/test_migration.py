"""A rolling migration to another implementation and back, under load, with the leader last."""

import pytest

from ensemble.histories.recorders import Locker, OneShot, Watcher
from ensemble.mixes import mixes
from ensemble.scenario import Scenario
from ensemble.workload import SCENARIO
from harness import java

pytestmark = pytest.mark.slow


@mixes(
    extended=["java-3.9.5,java-3.9,java-3.8 new=ferrokeeper"],
    release=[
        "java,java-3.9,java-3.8 new=ferrokeeper",
        "java-3.8 new=ferrokeeper",
        "debian new=ferrokeeper",
        "java-3.9,java-3.8,java-3.9,java-3.9,java-3.8 new=ferrokeeper",
        "ferrokeeper new=java-3.9",
    ],
)
def test_migration_with_empty_data_directories(start_scenario, mix):
    migrate_and_roll_back(start_scenario(), mix.new, keep_data=False)


@mixes(
    release=[
        "java,java-3.9,java-3.8 new=ferrokeeper",
        "java-3.8 new=ferrokeeper",
        "debian new=ferrokeeper",
        "ferrokeeper new=java-3.9",
    ]
)
def test_migration_on_the_same_data_directories(start_scenario, mix):
    migrate_and_roll_back(start_scenario(), mix.new, keep_data=True)


@pytest.mark.java
@pytest.mark.release
@pytest.mark.parametrize(
    ("version", "reconfig"), [("3.5.10", "false"), ("3.6.4", "false"), ("3.7.2", "true"), ("3.8.4", "true")]
)
def test_migration_from_an_older_release(sandbox, monkeypatch, version, reconfig):
    if version < "3.6":
        for client in (Watcher, OneShot, Locker):  # No watches: 3.5 lacks addWatch and setWatches2.
            monkeypatch.delitem(SCENARIO.clients, client)
    settings = {"reconfigEnabled": reconfig, "snapshotSizeFactor": -1}
    ensemble = sandbox.ensemble(["java"] * 3, settings=settings, classpath=java.release_classpath("zookeeper", version))
    scenario = Scenario(sandbox, ensemble)
    for kind in ("ferrokeeper", "java"):
        for server in [*ensemble.followers(), ensemble.leader()]:
            server.stop()
            server.kind = kind  # on the configuration files that the other implementation has written
            scenario.progress(2)
            scenario.restart(server)
            scenario.compare_trees()
    scenario.finish()


def migrate_and_roll_back(scenario, new_kind, keep_data):
    ensemble = scenario.ensemble
    original = {server: server.kind for server in ensemble}
    for kinds in (dict.fromkeys(ensemble, new_kind), original):
        for server in [*ensemble.followers(), ensemble.leader()]:
            scenario.progress(3)
            server.stop()
            server.replace(kinds[server], keep_data)
            scenario.progress(2)
            scenario.restart(server)
            scenario.compare_trees()
    scenario.finish()
