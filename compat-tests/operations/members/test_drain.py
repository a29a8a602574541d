"""`ferrokeeper ensemble drain`."""

import json

import pytest

from harness.server import SUPER_PASSWORD
from harness.session import EPHEMERAL, Session
from harness.waiting import PATIENCE, eventually
from harness.wire import Lost
from operations.members.tool import Tool


def readiness(server):
    response = server.http("GET", "/ready")
    return response.status, response.body.strip()


def accepts_sessions(server):
    session = server.session()
    session.read_timeout_s = PATIENCE
    try:
        session.connect_to(server.port)
    except Lost:
        return False
    session.close()
    return True


@pytest.mark.extended
def test_leadership_and_clients_move_away(sandbox):
    ensemble = sandbox.ensemble(settings={"maxSessionTimeout": 600_000}, admin=True)
    drained = ensemble.leader()
    others = ensemble.followers()
    tool = Tool(sandbox, drained)
    ports = [drained.port, *(server.port for server in others)]
    movable = [Session(lambda: ports, 600_000) for _ in range(4)]
    tied = drained.session(600_000)
    for number, session in enumerate([*movable, tied]):
        session.read_timeout_s = PATIENCE
        session.connect_to(drained.port)
        session.create(f"/owned{number}", flags=EPHEMERAL)

    Tool(sandbox, drained, auth=None).refuses("right to write /zookeeper/config", "drain", drained.sid)
    Tool(sandbox, drained, auth=None).refuses("right to write /zookeeper/config", "drain", others[0].sid)
    tool.refuses("the members are 1, 2, 3", "drain", 9)
    assert [readiness(server) for server in ensemble] == [(200, b"ready")] * 3

    result = json.loads(tool.succeeds("drain", drained.sid, "--over", "1s", "--output", "json").stdout)
    assert (result["id"], result["drained"]) == (drained.sid, True)
    assert ensemble.leader() is not drained
    assert readiness(drained) == (503, b"drained")
    assert not accepts_sessions(drained)
    drained.wait_log("this server was drained, and takes no new clients, on request of ")
    assert SUPER_PASSWORD not in drained.log()
    tool.until([], lambda done: done.returncode == 1 and "drained" in done.stdout)

    tool.refuses(f"server {drained.sid} is drained", "move-leader", "--to", drained.sid)

    # Every session survives, also the one that knows only the drained member.
    for number, session in enumerate(movable):
        assert session.exists(f"/owned{number}")
        assert session.port != drained.port
    assert tied.exists("/owned4")
    assert (tied.port, tied.reconnects > 0) == (drained.port, True)
    assert "1 of the clients found no other server" in tool.succeeds("drain", drained.sid).stderr

    # The quorum needs the others now, and the drained member still votes.
    tool.refuses(f"down, lagging or drained: {drained.sid}.", "drain", others[0].sid)
    next(server for server in ensemble.followers() if server is not drained).kill()
    tool.refuses(f"the quorum needs server {drained.sid}", "drain", drained.sid)
    ensemble.leader().session().ensure("/committed")

    assert tool.succeeds("drain", drained.sid, "--undo").stdout == f"server {drained.sid} accepts clients again\n"
    eventually("the member to be ready", lambda: readiness(drained) == (200, b"ready") and accepts_sessions(drained))


def test_restart_ends_a_drain(sandbox):
    ensemble = sandbox.ensemble()
    drained = ensemble.followers()[0]
    done = Tool(sandbox, ensemble.leader()).succeeds("drain", drained.sid)
    assert done.stdout == f"server {drained.sid} is drained: 0 clients were disconnected\n"
    assert not accepts_sessions(drained)
    drained.stop()
    drained.start()
    eventually("a session", lambda: accepts_sessions(drained))


def test_lagging_voter_does_not_count(sandbox):
    ensemble = sandbox.ensemble(settings={"syncLimit": 600}, start=False)
    ensemble[1].set_disk_faults()
    ensemble.start()
    ensemble[1].set_disk_faults(slow_ms=3_600_000)
    ensemble[3].connect().close()
    ensemble[1].wait_log_stalled()
    tool = Tool(sandbox, ensemble[3])
    tool.refuses("these ids are down, lagging or drained: 1.", "drain", 2)
    tool.refuses("lagging or drained: 1.", "remove", 2)


def test_concurrent_drains_leave_a_quorum(sandbox):
    ensemble = sandbox.ensemble()
    tool = Tool(sandbox, ensemble.leader())
    drains = [sandbox.spawn(tool.command("drain", server.sid)) for server in ensemble.followers()]
    assert sorted(drain.wait() for drain in drains) in ([0, 1], [1, 1])
    eventually("an undrained quorum", lambda: sum(map(accepts_sessions, ensemble)) >= 2)


def test_standalone_server_is_refused(sandbox):
    Tool(sandbox, sandbox.server()).refuses("the server is standalone", "drain", 1)


@pytest.mark.java
def test_leader_beside_a_java_voter(sandbox):
    ensemble = sandbox.ensemble(["ferrokeeper", "ferrokeeper", "java"])
    leader = ensemble[3]
    tool = Tool(sandbox, leader)
    tool.refuses("is a Java server", "drain", 1)
    tool.succeeds("drain", leader.sid)
    assert ensemble.leader() is not leader
    assert not accepts_sessions(leader)
