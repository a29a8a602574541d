"""A rolling migration to another implementation and back, under load, with the leader last."""

import pytest

from ensemble.mixes import mixes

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
