"""Dynamic reconfiguration under load: servers join, leave, change their role or ports, and persist the result."""

import contextlib
import re
from pathlib import Path

import pytest

from ensemble.mixes import mixes
from ensemble.scenario import BAD_ARGUMENTS, NO_AUTH, server_lines
from harness.ports import free_port
from harness.server import COMMON_SETTINGS, SUPER_PASSWORD, four_letter
from harness.session import Session, Unknown
from harness.waiting import eventually
from harness.wire import BAD_VERSION


def fail_over(scenario):
    """Kills the leader, lets the workload run under the next one, and restarts the old one."""
    leader = scenario.ensemble.leader()
    leader.kill()
    scenario.ensemble.leader()
    scenario.progress()
    scenario.restart(*(server for server in scenario.ensemble if not server.running()))


@mixes(release=["ferrokeeper", "ferrokeeper,java,java-3.8 new=ferrokeeper"])
def test_series_of_changes(start_reconfig_scenario, mix):
    """After some rejected requests a voter and an observer join, and a follower, the leader and the observer leave."""
    scenario = start_reconfig_scenario()
    ensemble = scenario.ensemble
    leader = ensemble.leader()
    scenario.config()
    assert scenario.admin.reconfig(joining="server.9=nonsense") == BAD_ARGUMENTS
    assert scenario.admin.reconfig(leaving="1", version=12345) == BAD_VERSION
    assert scenario.admin.reconfig(leaving=",".join(str(server.sid) for server in ensemble)) == BAD_ARGUMENTS
    anonymous = Session(scenario.ports)
    assert anonymous.reconfig(leaving="1") == NO_AUTH
    anonymous.close()

    scenario.join(scenario.start_joiner(mix.new))
    observer = scenario.join(scenario.start_joiner(mix.new, "observer"))
    follower = next(server for server in ensemble.participants() if server is not leader)
    for server in (follower, leader, observer):
        scenario.compare_trees()
        scenario.leave(server)
        scenario.retire(server)
    scenario.reconfig(members=",".join(server.line for server in scenario.members))

    ensemble.kill()
    scenario.restart(*ensemble)
    assert server_lines(scenario.config()) == scenario.member_lines()
    scenario.finish()


@mixes(
    extended=["ferrokeeper new=java"],
    release=["ferrokeeper", "java new=ferrokeeper", "java-3.8 new=ferrokeeper", "ferrokeeper new=java-3.8"],
)
def test_voter_joins(start_reconfig_scenario, mix):
    scenario = start_reconfig_scenario()
    fourth = scenario.join(scenario.start_joiner(mix.new), through=scenario.followers()[0])
    scenario.compare_trees()
    # With three of four servers left, every commit needs the new voter.
    victim = next(server for server in scenario.followers() if server is not fourth)
    victim.kill()
    scenario.progress()
    scenario.restart(victim)
    # The new voters take part in elections.
    scenario.join(scenario.start_joiner(mix.new))
    scenario.compare_trees()
    fail_over(scenario)
    scenario.finish()


@mixes(release=["ferrokeeper", "java new=ferrokeeper", "ferrokeeper new=java"])
def test_observer_joins_and_changes_role(start_reconfig_scenario, mix):
    scenario = start_reconfig_scenario()
    server = scenario.join(scenario.start_joiner(mix.new, "observer"))
    scenario.compare_trees()
    server.role = "participant"
    scenario.reconfig(through=server, joining=server.line)
    scenario.compare_trees()
    server.role = "observer"
    scenario.reconfig(joining=server.line)
    scenario.compare_trees()
    scenario.leave(server)
    scenario.retire(server)
    scenario.finish()


@mixes(
    release=[
        "ferrokeeper",
        "java,ferrokeeper,ferrokeeper observer=ferrokeeper",
        "ferrokeeper,java,java-3.8 observer=java",
    ]
)
def test_voter_leaves_and_returns(start_reconfig_scenario):
    """A removed server keeps serving as a non-voting follower."""
    scenario = start_reconfig_scenario(observers=1)
    server = scenario.followers()[-1]
    scenario.leave(server, through=server)
    scenario.progress(3)
    assert server.mode() in ("follower", None)
    scenario.wait_learning(server)
    scenario.join(server)
    scenario.compare_trees()
    scenario.leave(server)
    scenario.retire(server)
    scenario.finish()


@mixes(
    quick=["java-3.9,ferrokeeper,ferrokeeper new=ferrokeeper"],
    release=["ferrokeeper", "java,ferrokeeper,ferrokeeper new=ferrokeeper", "ferrokeeper,java,java-3.8 new=java"],
)
def test_leader_leaves(start_reconfig_scenario, mix):
    """A removed leader hands over to a member, and nothing is lost."""
    scenario = start_reconfig_scenario()
    scenario.join(scenario.start_joiner(mix.new))
    for _ in range(2):
        leader = scenario.ensemble.leader()
        scenario.leave(leader)
        eventually("a member to lead", lambda: any(server.mode() == "leader" for server in scenario.members))
        scenario.wait_learning(leader)
        scenario.compare_trees()
        scenario.retire(leader)
    scenario.finish()


@mixes(
    extended=["ferrokeeper,java,java-3.8 observer=java new=ferrokeeper"],
    release=["ferrokeeper", "java,ferrokeeper,java-3.8 observer=ferrokeeper new=ferrokeeper"],
)
def test_non_incremental_reconfig(start_reconfig_scenario, mix):
    """A complete list of members replaces a voter, and another promotes the observer."""
    scenario = start_reconfig_scenario(observers=1)
    joiner = scenario.start_joiner(mix.new)
    replaced = scenario.followers()[0]
    scenario.members.remove(replaced)
    scenario.members.append(joiner)
    scenario.reconfig(members=",".join(server.line for server in scenario.members), version=scenario.config_version())
    scenario.compare_trees()
    scenario.retire(replaced)
    scenario.ensemble.observers()[0].role = "participant"
    scenario.reconfig(members="\n".join(server.line for server in scenario.members))
    scenario.compare_trees()
    scenario.finish()


@mixes(release=["ferrokeeper", "java,ferrokeeper,ferrokeeper", "ferrokeeper,java,java-3.8"])
def test_ports_change(start_reconfig_scenario):
    """Running servers move their client, election and quorum ports."""
    scenario = start_reconfig_scenario()
    for server in scenario.followers():
        old_port, server.port = server.port, free_port()
        scenario.reconfig(joining=server.line)
        eventually(f"port {old_port} to close", lambda: not four_letter(old_port, "ruok", 1))
        server.election_port = free_port()
        scenario.reconfig(joining=server.line)
        server.quorum_port = free_port()
        scenario.reconfig(joining=server.line)
    leader = scenario.ensemble.leader()
    leader.port, leader.election_port = free_port(), free_port()
    scenario.reconfig(joining=leader.line)
    # A leader whose quorum port changes hands over.
    leader.quorum_port = free_port()
    scenario.reconfig(joining=leader.line)
    scenario.compare_trees()
    # An election uses the new ports.
    fail_over(scenario)
    scenario.finish()


@mixes(extended=["ferrokeeper"], release=["java"])
def test_new_election_ports_cause_no_election(start_reconfig_scenario):
    scenario = start_reconfig_scenario()
    epoch = scenario.ensemble.leader().zxid() >> 32
    for server in scenario.ensemble:
        server.election_port = free_port()
    scenario.reconfig(joining=",".join(server.line for server in scenario.ensemble))
    scenario.progress()
    assert scenario.ensemble.leader().zxid() >> 32 == epoch
    fail_over(scenario)
    scenario.finish()


@pytest.mark.java
@mixes(release=["ferrokeeper new=java", "java new=ferrokeeper"])
def test_config_files(start_reconfig_scenario, mix):
    """Servers write their config files as Java does, and each implementation starts from the other's files."""
    scenario = start_reconfig_scenario()
    ensemble = scenario.ensemble
    scenario.join(scenario.start_joiner(mix.new))

    def check_files(server):
        dynamic = Path(f"{server.config.resolve()}.dynamic.{scenario.config_version():x}")
        static = server.config.read_text().splitlines()
        keys = {line.partition("=")[0] for line in static}
        assert static[-1] == f"dynamicConfigFile={dynamic}"
        assert not [key for key in keys if re.match(r"server\.|group|weight|peerType|clientPort", key)]
        assert keys >= {*COMMON_SETTINGS, *ensemble.settings}
        assert dynamic.read_text() == "\n".join(sorted(scenario.member_lines()))
        assert "server.1=" in (server.directory / "zoo.cfg.bak").read_text()
        assert not has_proposed_config(server)

    def has_proposed_config(server):
        return (server.directory / "zoo.cfg.dynamic.next").exists()

    for server in ensemble:
        eventually(f"{server} to write its files", lambda: not has_proposed_config(server))
        check_files(server)
    for server in scenario.followers():
        for kind in ("java" if server.kind == "ferrokeeper" else "ferrokeeper", server.kind):
            server.stop()
            server.take_over(kind)
            scenario.restart(server)
        check_files(server)

    # After a full restart the dynamic file counts, not the original zoo.cfg.
    scenario.workload.pause()
    ensemble.kill()
    scenario.restart(*ensemble)
    assert scenario.is_applied(), scenario.config()
    scenario.workload.resume()
    scenario.finish()


@mixes(release=["ferrokeeper", "ferrokeeper new=java", "java new=ferrokeeper"])
def test_single_server_grows_and_shrinks(start_reconfig_scenario, mix):
    scenario = start_reconfig_scenario(participants=1)
    second = scenario.join(scenario.start_joiner(mix.new))
    third = scenario.join(scenario.start_joiner(mix.new))
    scenario.compare_trees()
    for server in (third, second):
        if scenario.ensemble.leader() is server:
            server = next(member for member in scenario.members if member is not server)
        scenario.leave(server)
        scenario.retire(server)
        scenario.progress(3)
    scenario.finish()


@mixes(release=["ferrokeeper", "ferrokeeper,java,java-3.8 new=ferrokeeper"])
def test_servers_killed_during_reconfig(start_reconfig_scenario, mix):
    """An interrupted change takes effect on all servers or on none."""
    scenario = start_reconfig_scenario()
    ensemble = scenario.ensemble
    joiner = scenario.start_joiner(mix.new)
    for joins in (True, False) * 3:
        victim = ensemble.leader() if joins else scenario.followers()[0]
        session = Session(scenario.ports, auth=SUPER_PASSWORD)
        session.connect()
        if joins:
            scenario.members.append(joiner)
            request = {"joining": joiner.line}
        else:
            scenario.members.remove(joiner)
            request = {"leaving": str(joiner.sid)}
        session.send_reconfig(**request)
        victim.kill()
        session.lose()
        victim.spawn()
        eventually("all servers to serve", lambda: all(server.mode() for server in ensemble))
        if server_lines(scenario.config()) != scenario.member_lines():
            with contextlib.suppress(Unknown):
                result = scenario.admin.reconfig(**request)
                assert not isinstance(result, int), f"the retry of {request} failed with error {result}"
        scenario.wait_committed()
        scenario.wait_applied()
        scenario.progress(2)
    scenario.retire(joiner)
    scenario.finish()
