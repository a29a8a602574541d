"""Ports that move in an idle ensemble, and a new port that is taken.

These are the scenarios of `testPortChange` and `testPortChangeToBlockedPort` in ZooKeeper's `ReconfigTest`. Unlike in
`test_ports_change`, the leader fails before the test knows that the others have applied the last change.
"""

import contextlib
import itertools
import signal
import socket

import pytest

from ensemble.mixes import mixes
from ensemble.scenario import ReconfigScenario, connected, server_lines, super_session
from harness.ports import free_port
from harness.server import four_letter
from harness.session import Unknown
from harness.trees import CONFIG
from harness.waiting import eventually

SESSION_MS = 60_000
values = itertools.count()


def new_line(member):
    """The members start with addresses, and each change spells the host as a name, as in ZooKeeper's tests."""
    return member.line.replace("127.0.0.1", "localhost")


def known_lines(session):
    session.sync()
    return server_lines(session.get(CONFIG)[0].decode())


def announce(through, *members):
    """Commits the new lines of these members. A change of the leader's line may cost the response."""
    admin, lines = super_session(through), {new_line(member) for member in members}

    def is_committed():
        with contextlib.suppress(Unknown):
            result = admin.reconfig(joining=",".join(lines))
            assert not isinstance(result, int), f"the reconfiguration failed with error {result}"
            return lines <= server_lines(result[0])
        return lines <= known_lines(admin)

    eventually(f"{lines} to be committed", is_committed)


def assert_replicates(writer, reader):
    path = f"/written{next(values)}"
    writer.ensure(path)
    eventually(f"{path} to reach the reader", lambda: reader.exists(path))


def wait_closed(port):
    eventually(f"port {port} to close", lambda: four_letter(port, "ruok") is None)


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL], ids=["stop", "kill"])
@mixes(extended=["ferrokeeper"], release=["java"])
def test_each_kind_of_port_moves_and_the_leader_fails_at_once(start_mix, how):
    ensemble = start_mix(settings=ReconfigScenario.SETTINGS)
    leader, follower = ensemble.leader(), ensemble.followers()[0]
    sessions = {member: connected(member, SESSION_MS) for member in ensemble}

    # The old client port accepts nobody, but keeps its connections.
    old_port, admin = follower.port, super_session(follower)
    follower.port = free_port()
    assert new_line(follower) in admin.reconfig(joining=new_line(follower))[0]
    wait_closed(old_port)
    assert_replicates(sessions[follower], sessions[leader])
    assert sessions[follower].reconnects == 0
    sessions[follower] = connected(follower, SESSION_MS)
    assert new_line(follower) in known_lines(sessions[follower])

    leader.quorum_port = free_port()
    announce(leader, leader)
    # All must follow the next leader, because a member that misses a change of all election ports finds no leader.
    for member in ensemble:
        assert_replicates(sessions[follower], sessions[member])

    for member in ensemble:
        member.election_port = free_port()
    announce(ensemble[1], *ensemble)
    ensemble.leader().stop(how)
    survivors = [sessions[member] for member in ensemble.running()]
    assert_replicates(*survivors)
    for session in survivors:
        assert known_lines(session) == {new_line(member) for member in ensemble}


@pytest.mark.parametrize("role", ["follower", "leader"])
@mixes(extended=["ferrokeeper"], release=["java"])
def test_client_port_moves_to_a_taken_port_and_back(start_mix, role):
    """The member gives up its old port although it cannot open the new one."""
    ensemble = start_mix(settings=ReconfigScenario.SETTINGS)
    leader, follower = ensemble.leader(), ensemble.followers()[0]
    moved, other = (leader, follower) if role == "leader" else (follower, leader)
    old_port, moved.port = moved.port, free_port()
    with socket.create_server(("127.0.0.1", moved.port)):
        announce(other, moved)
        wait_closed(old_port)
        moved.port = old_port
        announce(other, moved)
        session = connected(moved, SESSION_MS)
        assert_replicates(session, connected(other, SESSION_MS))
        assert new_line(moved) in known_lines(session)
