"""`ferrokeeper ensemble add` and `remove`, and what plain `reconfig` logs and explains."""

import json
import re

import pytest

from ensemble.scenario import Scenario, server_lines
from harness.project import FERROKEEPER
from harness.server import SUPER_DIGEST, SUPER_PASSWORD
from harness.trees import CONFIG
from harness.waiting import eventually
from operations.members.tool import RECONFIG, Tool


def add_arguments(server):
    return ["add", server.sid, f"127.0.0.1:{server.quorum_port}:{server.election_port}", "--client-port", server.port]


def start_with(server, printed):
    """Starts a new member from the printed settings, with a data directory of its own."""
    server.config.write_text(f"{printed}dataDir={server.data}\n")
    server.write_myid()
    server.spawn()


def lines(server):
    session = server.session()
    session.sync()
    config = session.get(CONFIG)[0].decode()
    session.close()
    return server_lines(config)


def grow(tool, ensemble):
    new = ensemble.add("ferrokeeper")
    start_with(new, tool.succeeds(*add_arguments(new), "--wait", "0").stdout)
    return new, tool.succeeds(*add_arguments(new), "--output", "json")


@pytest.mark.extended
def test_three_to_five_and_back_under_load(sandbox):
    ensemble = sandbox.ensemble(settings=RECONFIG)
    scenario = Scenario(sandbox, ensemble)
    tool = Tool(sandbox, ensemble[1])

    # A member that does not run gets no vote.
    fourth = ensemble.add("ferrokeeper", "observer")
    printed = tool.refuses("It has no vote", *add_arguments(fourth), "--wait", "1s").stdout
    assert lines(ensemble[1]) == server_lines(printed) == {server.line for server in ensemble}
    assert f"superDigest={SUPER_DIGEST}\n" in printed and "tickTime=500\n" in printed
    start_with(fourth, printed)
    # The settings are printed only until the member serves.
    tool.until(
        [*add_arguments(fourth), "--wait", "0"], lambda done: done.stdout.startswith("# server 4 is an observer")
    )
    done = tool.succeeds(*add_arguments(fourth))
    assert "# server 4 is a voter. The voters are now 1, 2, 3, 4, of which 1 may fail." in done.stdout
    fourth.role = "participant"

    fifth, done = grow(tool, ensemble)
    result = json.loads(done.stdout.splitlines()[-1])
    assert (result["role"], result["voters"]) == ("participant", [1, 2, 3, 4, 5])
    assert lines(fifth) == {server.line for server in ensemble}
    assert tool.succeeds(*add_arguments(fifth)).stdout.startswith("# server 5 is a voter.")
    scenario.members += [fourth, fifth]
    scenario.compare_trees()

    tool.succeeds("move-leader", "--to", 5)
    assert tool.succeeds("remove", 5).stdout.startswith("server 5 is removed: ")
    assert ensemble.leader() is not fifth
    # On a starved machine the successor lags, and the removal itself moves leadership.
    eventually("a hand-over", lambda: re.search("handing leadership over, on request|hand-over refused", fifth.log()))
    fifth.stop()
    fourth.kill()
    assert json.loads(tool.succeeds("remove", 4, "--output", "json").stdout)["voters"] == [1, 2, 3]
    for server in (fourth, fifth):
        scenario.members.remove(server)
        del ensemble.servers[server.sid]
    assert lines(ensemble[1]) == {server.line for server in ensemble}
    scenario.finish()


@pytest.mark.java
@pytest.mark.release
def test_java_leader_is_replaced(sandbox):
    ensemble = sandbox.ensemble(["java"] * 3, settings=RECONFIG)
    tool = Tool(sandbox, ensemble[1])
    new = ensemble.add("ferrokeeper")
    printed = tool.succeeds(*add_arguments(new), "--wait", "0").stdout
    assert "# Add all settings of server " in printed and SUPER_DIGEST in printed
    start_with(new, printed + "initLimit=40\nsyncLimit=10\nadmin.enableServer=false\n")
    tool.succeeds(*add_arguments(new))
    assert json.loads(tool.succeeds("remove", 3, "--output", "json").stdout)["voters"] == [1, 2, 4]


@pytest.mark.extended
def test_second_voter_is_added_although_the_quorum_needs_it(sandbox):
    ensemble = sandbox.ensemble(["ferrokeeper"], settings=RECONFIG)
    tool = Tool(sandbox, ensemble[1])
    tool.refuses("the only voter", "remove", 1)
    ensemble[1].session().ensure("/kept")
    second, _ = grow(tool, ensemble)
    assert lines(second) == {server.line for server in ensemble}
    tool.succeeds("remove", 1)
    ensemble[1].stop()
    assert second.session().exists("/kept")


@pytest.mark.extended
def test_removed_member_says_so_and_keeps_serving(sandbox):
    ensemble = sandbox.ensemble(settings=RECONFIG, admin=True)
    tool, removed = Tool(sandbox, ensemble.leader()), ensemble.followers()[0]
    session = removed.session()
    session.ensure("/before")
    tool.succeeds("remove", removed.sid)
    removed.wait_log("alarm not_a_member: this server was removed")
    session.ensure("/after")
    status = sandbox.run([FERROKEEPER, "status", removed.connect_string]).stdout
    assert "Mode: follower\n" in status and "Alarm: not_a_member" in status
    response = removed.http("GET", "/ready")
    assert (response.status, response.body) == (503, b"not a member\n")
    tool.succeeds(*add_arguments(removed))
    eventually("readiness", lambda: removed.http("GET", "/ready").status == 200)


@pytest.mark.extended
def test_mistakes_change_nothing(sandbox):
    ensemble = sandbox.ensemble(settings=RECONFIG)
    leader = ensemble.leader()
    dead, alive = ensemble.followers()
    tool, anonymous = Tool(sandbox, alive), Tool(sandbox, alive, auth=None)
    tool.refuses("cannot resolve nosuchhost.invalid", "add", 4, "nosuchhost.invalid")
    tool.refuses("the id 2 is taken", "add", 2, "127.0.0.2")
    tool.refuses("uses 127.0.0.1:", "add", 4, "127.0.0.1")
    tool.refuses("server 4 is not a member", "remove", 4)
    assert not anonymous.refuses("right to write /zookeeper/config", "add", 4, "127.0.0.2").stdout
    anonymous.refuses("right to write /zookeeper/config", "remove", leader.sid)
    assert sandbox.run(tool.command("add", 4, "zk4:2181"), check=False).returncode == 2
    dead.kill()
    tool.refuses(f"these are down, lagging or drained: {dead.sid}.", "remove", alive.sid)
    assert lines(leader) == {server.line for server in ensemble}
    alive.kill()
    eventually("the quorum to end", lambda: leader.mode() is None)
    Tool(sandbox, leader).refuses("no leader was found", "remove", dead.sid)


@pytest.mark.extended
def test_one_rolling_restart_turns_reconfiguration_on(sandbox):
    ensemble = sandbox.ensemble(settings={"DigestAuthenticationProvider.superDigest": None})
    new = ensemble.add("ferrokeeper")
    with_password = Tool(sandbox, ensemble[1]).refuses("reconfiguration is off", "remove", 1).stderr
    assert f"superDigest={SUPER_DIGEST}\n" in with_password and SUPER_PASSWORD not in with_password

    done = Tool(sandbox, ensemble[1], auth=None).refuses("reconfiguration is off", *add_arguments(new))
    assert not done.stdout
    printed = done.stderr[done.stderr.index("# 1.") :]
    tool = Tool(sandbox, ensemble[1], auth=re.search(r"FERROKEEPER_AUTH=(\S+)", printed)[1])
    order = [ensemble[int(sid)] for sid in re.search(r"in the order ([\d, ]+)", printed)[1].split(",")]
    for server in order:
        if server is order[-1]:
            # The last member would ignore a change.
            tool.refuses(f"at these members: {server.sid}\n", *add_arguments(new))
        server.stop()
        server.config.write_text(server.config.read_text() + printed)
        server.spawn()
        ensemble.wait_serving()
    start_with(new, tool.succeeds(*add_arguments(new), "--wait", "0").stdout)
    tool.succeeds(*add_arguments(new))
    assert lines(new) == {server.line for server in ensemble}


def test_loopback_port_of_zoo_cfg_stays_on_loopback_and_out_of_the_line(sandbox):
    ensemble = sandbox.ensemble(settings=RECONFIG, start=False)
    for server in ensemble:
        server.settings |= {"clientPort": server.port, "clientPortAddress": "127.0.0.1"}
        server.configure()
        server.config.write_text(re.sub(";.*", "", server.config.read_text()))
    tool = Tool(sandbox, ensemble.start()[1])

    new, done = grow(tool, ensemble)
    assert json.loads(done.stdout.splitlines()[-1])["voters"] == [1, 2, 3, 4]
    assert f"server.4=127.0.0.1:{new.quorum_port}:{new.election_port}:participant" in lines(new)
    assert re.findall("binding to port (.*)", new.log()) == [f"/127.0.0.1:{new.port}"]


def test_plain_reconfig_is_logged_and_explained(sandbox):
    ensemble = sandbox.ensemble(settings=RECONFIG)

    def shell(request, is_super=True):
        script = f"addauth digest {SUPER_PASSWORD if is_super else 'bob:secret'}\nreconfig {request}\n"
        done = sandbox.run([FERROKEEPER, "cli", "-server", ensemble.connect_string], input=script, check=False)
        return done.stdout + done.stderr

    def logged(pattern):
        return eventually(pattern, lambda: re.search(pattern, "".join(server.log() for server in ensemble)))

    for request, is_super, expected in [
        ("-add server.4=zk4:1:2", True, "Arguments are not valid : server.4 has no client port\n"),
        ("-remove 1 -v 7", True, "version No is not valid : the configuration has the version "),
        ("-remove 1", False, "Insufficient permission : this command needs the right to write"),
        ("-add server.4=127.0.0.2:1:2;3", True, "warning: server 4 has a vote, and cannot be reached"),
    ]:
        eventually(expected, lambda: expected in shell(request, is_super))  # noqa: B023
    logged(r"reconfig refused: server.4 has no client port; requested by session 0x\w+ \(ip:127.0.0.1, .*digest:super")
    logged(r"reconfig refused: the client may not write /zookeeper/config; .*digest:bob\)")
    logged(r"reconfig by session .*digest:super\) adds server.4=127.0.0.2:1:2:.* voters 1, 2, 3, and .* 1, 2, 3, 4")
    logged(r"WARN.*adds voters that do not follow the leader \(4\)")
    assert not any(SUPER_DIGEST in server.log() for server in ensemble)
