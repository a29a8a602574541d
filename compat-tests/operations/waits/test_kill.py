"""`ferrokeeper session kill` disconnects a lock's holder before the lock passes on."""

import json
import select

import pytest

from harness import wire
from harness.project import FERROKEEPER
from harness.server import SUPER_DIGEST, SUPER_PASSWORD
from harness.session import EPHEMERAL, Connection
from harness.waiting import eventually
from security import calls
from security.servers import LONG_TIMEOUT_MS

SETTINGS = {"maxSessionTimeout": LONG_TIMEOUT_MS, "audit.enable": "true"}


def kill(tool, server, holder, *options):
    return tool(lambda done: done.returncode == 0, server, "session", "kill", hex(holder.session.id), *options)


def is_disconnected(holder):
    return select.select([holder.socket], [], [], 0)[0] and not holder.socket.recv(1)


def assert_expired(server, holder):
    def is_refused():
        try:
            server.connect(session=holder.session)
        except wire.Refused:
            return True
        except wire.Lost:
            return False
        raise AssertionError("the session was resumed")

    eventually("the refusal of the session", is_refused)


def test_holder_is_disconnected_before_its_lock_passes_on(sandbox, start_ensemble, tool, ask):
    """The sessions are too long to expire during the test."""
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=SETTINGS)
    leader = ensemble.leader()
    waiter = leader.session(LONG_TIMEOUT_MS)
    for member in ensemble:
        holder = member.connect(LONG_TIMEOUT_MS)
        holder.create("/lock", flags=EPHEMERAL)
        waiter.sync()
        assert waiter.exists("/lock", watch=True)
        session = hex(holder.session.id)
        command = sandbox.spawn([FERROKEEPER, "session", "kill", session, "--server", member.connect_string])
        eventually("the deletion", lambda: waiter.wait_events(1) or waiter.take_events())
        assert is_disconnected(holder)
        assert command.wait() == 0
        assert_expired(member, holder)

        [report] = ask(member, "session", session)["sessions"]
        assert report["cause"] == "killed"
        assert any("127.0.0.1" in line["text"] and "killed" in line["text"] for line in report["history"])
        ensemble.leader().wait_log(f"session={session}\tuser=127.0.0.1\tip=127.0.0.1\toperation=killSession")

    again = tool(lambda done: "there is no session" in done.stderr, leader, "session", "kill", session)
    assert again.returncode == 1

    # A dead client has no connection, and a member that is down does not matter once the connection is found.
    dead = leader.connect(LONG_TIMEOUT_MS)
    dead.create("/dead", flags=EPHEMERAL)
    dead.drop()
    kill(tool, leader, dead)
    up, down = ensemble.followers()
    down.kill()
    holder = up.connect(LONG_TIMEOUT_MS)
    holder.create("/lock", flags=EPHEMERAL)
    kill(tool, leader, holder)
    waiter.sync()
    assert not waiter.exists("/dead") and not waiter.exists("/lock")


@pytest.mark.extended
def test_holder_at_a_member_that_cannot_be_asked_keeps_its_lock(sandbox, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=SETTINGS)
    leader = ensemble.leader()
    frozen, other = ensemble.followers()
    holder = frozen.connect(LONG_TIMEOUT_MS)
    holder.create("/lock", flags=EPHEMERAL)
    frozen.pause()
    output = sandbox.path / "kill.log"
    command = [FERROKEEPER, "session", "kill", hex(holder.session.id), "--server", leader.connect_string]
    command = sandbox.spawn(command, log="kill")
    eventually("the command to wait", lambda: f"may be at server {frozen.sid}" in output.read_text())
    assert leader.session().exists("/lock")
    assert_expired(other, holder)

    frozen.resume()
    assert command.wait() == 0
    assert is_disconnected(holder)
    assert not ensemble.leader().session().exists("/lock")


@pytest.mark.java
def test_session_expires_although_its_client_pings_a_java_member(sandbox, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 2, ["java"])
    [observer], leader = ensemble.observers(), ensemble.leader()
    holder = Connection(observer.port, wire.PATIENCE, timeout_ms=8000)
    holder.create("/lock", flags=EPHEMERAL)
    command = sandbox.spawn([FERROKEEPER, "session", "kill", hex(holder.session.id), "--server", leader.connect_string])

    def ping_fails():
        try:
            return holder.special(-2, wire.PING, b"")[0] != 0
        except wire.Lost:
            return True

    eventually("the holder to lose its connection", ping_fails, interval=0.2)
    assert command.wait() == 0
    assert not leader.session().exists("/lock")


def test_only_who_may_delete_everything_kills_a_session(start_server, tool):
    server = start_server(SETTINGS | {"DigestAuthenticationProvider.superDigest": SUPER_DIGEST}, "ferrokeeper")
    holder = server.connect(LONG_TIMEOUT_MS)
    holder.create("/lock", flags=EPHEMERAL)
    assert holder.call(wire.CREATE, calls.create("/protected", calls.acl((calls.READ, "world", "anyone"))))[0] == 0
    refused = tool(lambda done: "super user" in done.stderr, server, "session", "kill", hex(holder.session.id))
    assert refused.returncode == 1 and holder.exists("/lock")

    done = kill(tool, server, holder, "--auth", f"digest:{SUPER_PASSWORD}", "--output", "json")
    assert json.loads(done.stdout) == {"session": hex(holder.session.id)}
    assert is_disconnected(holder) and not server.session().exists("/lock")


def test_local_session_is_killed_at_its_member(start_ensemble, tool):
    ensemble = start_ensemble(["ferrokeeper"] * 2, settings=SETTINGS | {"localSessionsEnabled": "true"})
    [follower] = ensemble.followers()
    client = follower.connect(LONG_TIMEOUT_MS)
    kill(tool, ensemble.leader(), client)
    assert is_disconnected(client)
    assert_expired(follower, client)
