"""Members with the data of another ensemble stay up, stay out, and keep their data."""

import re
import shutil

from harness.project import FERROKEEPER
from harness.server import SUPER_PASSWORD, ferrokeeper
from harness.session import Session
from harness.waiting import eventually

THREE = ["ferrokeeper"] * 3


def top_of(server):
    session = server.session()
    session.sync()
    names = set(session.children("/")) - {"zookeeper"}
    session.close()
    return names


def create(server, path):
    """Afterwards the server has stored the identity of its ensemble, which precedes the transaction."""
    session = server.session()
    session.ensure(path)
    session.close()
    server.wait_logged()


def start(ensemble, *members):
    for member in members:
        member.spawn()
    ensemble.wait_serving(*members)


def assert_stays_out(member, path):
    """Returns the advice of the alarm."""
    advice = member.wait_alarm("foreign_data")
    assert member.mode() is None
    assert path in ferrokeeper("history", member.config)
    return advice


def run_standalone(member):
    """Starts the stopped member without its `server.` lines. The next start is as a member again."""
    member.config.write_text(
        re.sub(r"(?m)^server\..*\n", "", member.config.read_text()) + f"clientPort={member.port}\n"
    )
    member.start()
    assert member.mode() == "standalone"
    member.configure()


def test_foreign_volume_replaces_nothing_and_the_advice_brings_the_member_back(start_ensemble, sandbox):
    other = start_ensemble(THREE)
    other.kill()
    start(other, *other)  # The epoch rises, so this history would win.
    donor = other.leader()
    create(donor, "/foreign")
    other.kill()

    ensemble = start_ensemble(THREE)
    leader, (stranger, follower) = ensemble.leader(), ensemble.followers()
    create(follower, "/ours")
    epoch = leader.zxid() >> 32
    stranger.kill()
    shutil.rmtree(stranger.data)
    donor.data.rename(stranger.data)
    stranger.write_myid()
    stranger.spawn()
    advice = assert_stays_out(stranger, "/foreign")
    for member in (leader, follower):
        assert f"server {stranger.sid} has the data of ensemble" in member.wait_alarm("foreign_member")
    assert (top_of(leader), leader.zxid() >> 32) == ({"ours"}, epoch)

    leader.kill()
    start(ensemble, leader)
    assert top_of(leader) == top_of(follower) == {"ours"}
    assert stranger.mode() is None

    source = re.search(r"`ferrokeeper ensemble recover zoo.cfg --join (\S+)`", advice)[1]
    stranger.stop()
    sandbox.run([FERROKEEPER, "ensemble", "recover", stranger.config, "--join", source, "--yes"])
    start(ensemble, stranger)
    assert top_of(stranger) == {"ours"}
    eventually("the alarms to end", lambda: not any("foreign_member" in member.alarms() for member in ensemble))


def test_two_empty_members_do_not_discard_the_only_copy(start_ensemble):
    ensemble = start_ensemble(THREE)
    survivor, *emptied = ensemble
    create(survivor, "/precious")
    ensemble.kill()
    for member in emptied:
        member.wipe()
    start(ensemble, *emptied)
    create(ensemble.leader(), "/meanwhile")
    survivor.spawn()
    assert_stays_out(survivor, "/precious")
    assert [top_of(member) for member in emptied] == [{"meanwhile"}] * 2


def test_reused_address_does_not_bring_the_members_of_another_ensemble(start_ensemble):
    settings = {"reconfigEnabled": "true", "standaloneEnabled": "false"}
    ours, others = start_ensemble(THREE, settings=settings), start_ensemble(THREE, settings=settings)
    create(ours[1], "/ours")
    create(ours[2], "/too")
    create(others[2], "/others")
    ours.kill()

    # The reconfiguration also gives the list of the others the higher version.
    others[2].quorum_port, others[2].election_port = ours[2].quorum_port, ours[2].election_port
    admin = Session(lambda: [others[3].port], auth=SUPER_PASSWORD)
    assert others[2].line in admin.reconfig(joining=others[2].line)[0]
    others[2].wait_log(f"listening for elections on 127.0.0.1:{ours[2].election_port}")
    # Without a quorum, the member keeps sending notifications. That raises the alarm again whenever a notification
    # from the others' own server 1 has cleared the alarm.
    ours[1].spawn()
    assert "server 2 has the data of ensemble" in ours[1].wait_alarm("foreign_member")
    assert "server 1 has the data of ensemble" in others[2].wait_alarm("foreign_member")

    others.kill()
    ours.kill()
    for member in ours:
        for file in member.directory.glob("zoo.cfg*"):
            assert f":{others[1].election_port}:" not in file.read_text(), file
    start(ours, *ours)
    assert all(top_of(member) == {"ours", "too"} for member in ours)


def test_standalone_writes_make_a_member_foreign_also_to_read_only_clients(start_ensemble):
    ensemble = start_ensemble(THREE, settings={"readonlymode.enabled": "true"})
    member, *others = ensemble
    create(member, "/before")
    member.kill()
    run_standalone(member)
    create(member, "/alone")
    member.kill()
    for number in range(3):  # The ensemble uses the same zxids, and more.
        create(ensemble.leader(), f"/together{number}")

    for other in others:
        other.kill()
    member.spawn()
    eventually("read-only mode", lambda: member.mode() == "read-only")
    start(ensemble, *others)
    eventually("the end of read-only mode", lambda: member.mode() is None)
    assert_stays_out(member, "/alone")
    assert "alone" not in top_of(ensemble.leader())


def test_copies_of_a_standalone_directory_form_an_ensemble(start_ensemble):
    ensemble = start_ensemble(THREE, start=False)
    first, copy, _ = ensemble
    first.configure()
    run_standalone(first)
    create(first, "/grown")
    first.stop()
    shutil.copytree(first.data, copy.data)
    start(ensemble, first, copy)
    start(ensemble, ensemble[3])
    assert all(top_of(member) == {"grown"} for member in ensemble)
