"""Planned hand-overs of leadership: by `ferrokeeper ensemble move-leader`, by four-letter commands, and on SIGTERM."""

import subprocess

import pytest

from ensemble.own_addresses import EnsembleOnOwnAddresses
from harness.ports import free_port
from harness.project import FERROKEEPER
from harness.server import SUPER_PASSWORD
from harness.waiting import eventually
from harness.wire import PATIENCE

OURS = ["ferrokeeper"] * 3
AUTH = ("--auth", f"digest:{SUPER_PASSWORD}")
TRANSIENT = ("try again", "too few followers", "cannot connect", "the result is unknown")
FOLLOWS_SUCCESSOR = "the leader hands over to server"


def ask(member, *options):
    """Runs the command at this member. Returns the exit code and all output."""
    command = [FERROKEEPER, "ensemble", "move-leader", "--server", member.connect_string, *map(str, options)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=3 * PATIENCE)
    return done.returncode, done.stdout + done.stderr


def settled(member, *options):
    """The same, but repeats what a busy machine can make fail."""
    results = []

    def is_final():
        results.append(ask(member, *options))
        return not any(text in results[-1][1] for text in TRANSIENT)

    eventually(lambda: f"a final result: {results}", is_final)
    return results[-1]


def test_any_member_takes_the_command(start_ensemble):
    ensemble = start_ensemble(OURS, observers=["ferrokeeper"])
    for asked, to in [(3, 1), (2, 3), (4, 2), (1, 1), (2, 1)]:
        assert settled(ensemble[asked], "--to", to, *AUTH) == (0, f"server {to} is the leader\n")
        ensemble.wait_serving()
        assert ensemble.leader().sid == to
        ensemble[asked].session().create(f"/{asked}-{to}")
    assert FOLLOWS_SUCCESSOR in ensemble[4].log()
    code, output = settled(ensemble[2], *AUTH)
    assert code == 0 and output in ("server 2 is the leader\n", "server 3 is the leader\n")


def test_observer_master_relays_the_command(start_ensemble):
    ensemble = start_ensemble(OURS, ["ferrokeeper"], {"observerMasterPort": free_port()}, cls=EnsembleOnOwnAddresses)
    code, output = settled(ensemble[4], "--to", 9, *AUTH)
    assert code == 1 and "not in the configuration" in output, output
    assert settled(ensemble[4], "--to", 1, *AUTH) == (0, "server 1 is the leader\n")


@pytest.mark.extended
def test_refusals(start_ensemble):
    ensemble = start_ensemble(OURS, observers=["ferrokeeper"])
    leader = ensemble.leader()
    asked, frozen = ensemble.followers()

    def assert_refused(options, *reasons):
        code, output = ask(asked, *options)
        assert code == 1 and any(reason in output for reason in reasons), output

    assert_refused(["--to", asked.sid], "needs the right to write /zookeeper/config")
    assert_refused(["--to", asked.sid, "--auth", "digest:super:wrong"], "needs the right")
    assert_refused(["--to", 9, *AUTH], "not in the configuration")
    assert_refused(["--to", 4, *AUTH], "is an observer")
    assert "not in the whitelist" in asked.four_letter("rqld")
    assert "not in the whitelist" in leader.four_letter("ydld")
    frozen.pause()
    assert_refused(["--to", frozen.sid, *AUTH], "lags", "is not connected")
    frozen.resume()
    assert ensemble.leader() is leader


@pytest.mark.extended
def test_idle_clients_stay_connected_when_the_zxid_counter_ends(start_ensemble):
    ensemble = start_ensemble(OURS, settings={"testingonly.initialZxid": 0xFFFF_FFFF - 300})
    clients = [member.connect(60_000) for member in ensemble]
    ephemerals = [client.create(f"/{number}", flags=1) for number, client in enumerate(clients)]
    follower = ensemble.followers()[0]
    writer, epoch = follower.session(), follower.zxid() >> 32
    for number in range(300):
        writer.ensure(f"/write-{number}")
    assert follower.zxid() >> 32 > epoch
    for client, path in zip(clients, ephemerals):
        assert client.exists(path)


def test_standalone_server_and_closed_port(start_server):
    server = start_server()
    code, output = ask(server, *AUTH)
    assert code == 1 and "is standalone" in output, output
    server.stop()
    code, output = ask(server)
    assert code == 1 and "cannot connect" in output, output


def test_four_letter_commands_and_sigterm(start_ensemble):
    ensemble = start_ensemble(OURS, settings={"4lw.commands.whitelist": "*,rqld,ydld"})
    one = ensemble[1]

    def leads_after(word):
        one.four_letter(word)
        return one.mode() == "leader"

    assert one.four_letter("rqld") == "Sent leadership request to leader."
    eventually("server 1 to lead", lambda: leads_after("rqld"))
    ensemble.wait_serving()
    assert one.four_letter("ydld") == "Sent yield leadership request to leader."
    eventually("server 1 to follow", lambda: not leads_after("ydld") and one.mode() == "follower")

    def stop_hands_over():
        ensemble.wait_serving()
        leader = ensemble.leader()
        before = one.log().count(FOLLOWS_SUCCESSOR)
        leader.stop()
        ensemble.leader()
        if one.log().count(FOLLOWS_SUCCESSOR) > before:
            return True
        # On a busy machine a leader may stop before a follower has caught up.
        leader.start()
        return False

    eventually("a hand-over on SIGTERM", stop_hands_over)


@pytest.mark.java
def test_leader_steps_down_beside_java(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper", "java", "ferrokeeper"])
    asked = ensemble[1]
    code, output = settled(asked, "--to", 1, *AUTH)
    assert code == 1 and "a Java voter accepts no named successor" in output, output

    def java_leads_after_step_down():
        code, output = settled(asked, *AUTH)
        # A repeated command may find that Java has won in the meantime.
        assert code == 0 or "learns from a Java server" in output, output
        ensemble.wait_serving()
        return ensemble.leader().kind == "java"

    eventually("the Java member to win an election", java_leads_after_step_down)
    code, output = settled(asked, *AUTH)
    assert code == 1 and "learns from a Java server" in output, output
