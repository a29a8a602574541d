"""What leaders, followers and observers report about themselves: four-letter commands, the config znode and logs."""

import re
import socket

import pytest

from ensemble.mixes import mixes
from ensemble.scenario import connected, super_session
from harness.session import EPHEMERAL
from harness.trees import CONFIG
from harness.waiting import eventually

COMMANDS = ("mntr", "srvr", "stat", "conf", "cons", "dump", "isro", "ruok", "wchs", "wchc", "wchp", "gtmk")
# Metrics that Java names after a znode or a learner, or registers only on first use.
DYNAMIC_METRICS = re.compile(r"_write_per_namespace$|_\d+_learner_handler_qp_|^zk_fsync_threshold_exceed_count$")
# The name from before 3.6 that some tools still read, a metric that Java omits on a follower without observers, the
# accounts of the memory budget, and what elections cost clients.
EXTRA_METRICS = re.compile(r"zk_followers|zk_synced_observers|zk_memory_\w+|zk_election_\w+|zk_\w+_election_hold_time")
VOLATILE_LINE = re.compile(
    r"Zookeeper version: |dataDir=|dataLogDir=|\s*\d+ expire at |\s+ip: |(Session|Connections) Sets| /127"
)


@mixes(
    extended=["ferrokeeper"],
    release=[
        "java,ferrokeeper,java-3.8 observer=ferrokeeper",
        "debian,ferrokeeper,java observer=ferrokeeper",
        "ferrokeeper,java,java-3.8 observer=java",
        "ferrokeeper,debian,java observer=java-3.8",
    ],
)
def test_every_role_serves(start_scenario):
    scenario = start_scenario(observers=1)
    ensemble = scenario.ensemble
    leader = ensemble.leader()
    for server in ensemble:
        mode = "leader" if server is leader else "observer" if server.role == "observer" else "follower"
        assert server.mode() == mode
        assert server.mntr()["server_state"] == mode
        assert f"Mode: {mode}" in server.four_letter("stat").splitlines()
        assert server.four_letter("ruok") == "imok"
        assert server.four_letter("isro") == "rw"

        lines = {member.line for member in ensemble}
        assert set(server.four_letter("conf").splitlines()) >= lines | {
            f"serverId={server.sid}",
            f"clientPort={server.port}",
            "tickTime=500",
            "initLimit=40",
            "syncLimit=10",
            f"electionPort={server.election_port}",
            f"quorumPort={server.quorum_port}",
            f"peerType={int(server.role == 'observer')}",
        }
        session = super_session(server)
        data, _ = session.get(CONFIG)
        session.close()
        assert set(data.decode().split("\n")) == lines | {"version=0"}

    learners = {"learners": "3", "synced_followers": "2", "synced_observers": "1"}
    learners["peer_state"] = "leading - broadcast"
    eventually(lambda: f"{learners} in {leader.mntr()}", lambda: learners.items() <= leader.mntr().items())
    scenario.progress(20)
    scenario.finish()


@mixes(extended=["ferrokeeper"])
def test_log_reports_roles_and_departures(start_mix):
    ensemble = start_mix(observers=1)
    leader, follower = ensemble.leader(), ensemble.followers()[0]
    for server in ensemble:
        role = "an observer" if server.role == "observer" else "a follower"
        role = "the leader" if server is leader else f"{role} of server {leader.sid}"
        server.wait_log(f"serving as {role}: clients on 127.0.0.1:{server.port}\n")

    # Port probes are not logged, and a departure takes one line.
    before = leader.log()
    for port in leader.port, leader.quorum_port, leader.election_port:
        socket.create_connection(("127.0.0.1", port), 5).close()
    leader.four_letter("ruok")
    follower.kill()
    leader.wait_log(f"server {follower.sid} left: ")
    # A starved machine may pause the process at any time.
    assert len([line for line in leader.log().removeprefix(before).splitlines() if "was paused" not in line]) == 1

    follower.spawn()
    leader.wait_log(f"server {follower.sid} joins, and is up to date at zxid 0x")
    leader.kill()
    ensemble.leader().wait_log("serving as the leader: ")
    for server in ensemble:
        assert not re.findall(r".*(?:Some\(|Zxid\(| \{ ).*", server.log()), f"{server} logs Rust's Debug format"


@pytest.mark.java
@mixes(extended=["ferrokeeper"])
def test_four_letter_commands_match_java(start_mix, start_ensemble):
    """Each role responds with the same lines as a Java server in that role, apart from the numbers."""
    actual = responses_by_role(start_mix(observers=1))
    expected = responses_by_role(start_ensemble(["java"] * 3, ["java"]))
    assert actual.keys() == expected.keys()
    for role_and_command in expected:
        assert actual[role_and_command] == expected[role_and_command], role_and_command


def responses_by_role(ensemble):
    """{(role, command): normalized lines}, while each server has a session with an ephemeral znode and a watch."""
    sessions = [connected(server) for server in ensemble]
    for server, session in zip(ensemble, sessions):
        session.ensure(f"/ephemeral{server.sid}", b"", EPHEMERAL)
        session.get("/", watch=True)
    ensemble.wait_equal_zxid()
    responses = {
        (role, command): normalize(command, server.four_letter(command))
        for role, server in {server.mode(): server for server in ensemble}.items()
        for command in COMMANDS
    }
    for session in sessions:
        session.close()
    return responses


def normalize(command, response):
    lines = filter(None, response.splitlines())
    if command == "mntr":
        names = {line.split("\t")[0] for line in lines}
        return {name for name in names if not (DYNAMIC_METRICS.search(name) or EXTRA_METRICS.fullmatch(name))}
    return {re.sub(r"-?\b(0x[0-9a-f]+|\d+(\.\d+)?)\b", "N", line) for line in lines if not VOLATILE_LINE.match(line)}
