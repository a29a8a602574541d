"""Members that come back without their data, and a candidate that nobody reaches."""

import re
import shutil
import socket

import pytest

from ensemble.accidents.members import assert_all_have, start_in_order, wait_stored
from harness.ports import free_port
from harness.relay import MemberRelays
from harness.server import ferrokeeper
from harness.session import EPHEMERAL
from harness.waiting import eventually
from operations.java_files.files import put_back

THREE = ["ferrokeeper"] * 3


def wait_until_all_know_each_other(ensemble):
    for member in ensemble:
        wait_stored(member, "had-data=1,2,3")


@pytest.mark.parametrize("is_restored", [False, True], ids=["empty", "restored"])
def test_wiped_member_does_not_help_a_lagging_member_to_lead(sandbox, is_restored):
    ensemble = sandbox.ensemble(THREE)
    leader, (wiped, lagging) = ensemble.leader(), ensemble.followers()
    wait_until_all_know_each_other(ensemble)
    lagging.session().create("/old")
    lagging.stop()
    ferrokeeper("backup", lagging.config, sandbox.path / "backup")
    leader.session().create("/acknowledged")
    ensemble.kill()
    wiped.wipe()
    if is_restored:
        ferrokeeper("restore", sandbox.path / "backup", wiped.config)

    wiped.spawn()
    lagging.spawn()
    assert "does not vote" in wiped.wait_alarm("lost_data")
    assert (wiped.mode(), lagging.mode()) == (None, None)

    leader.spawn()
    ensemble.wait_serving()
    assert_all_have(ensemble, "/acknowledged")
    assert not {"lost_data", "data_may_be_lost"} & {name for member in ensemble for name in member.alarms()}

    leader.kill()
    ensemble.leader().session().create("/votes-again")


def test_two_wiped_members_remember_their_loss_and_follow_the_survivor(sandbox):
    ensemble = sandbox.ensemble(THREE)
    survivor, *wiped = ensemble
    wait_until_all_know_each_other(ensemble)
    old_session = survivor.session()
    old_session.create("/precious")
    old_session.create("/lock", flags=EPHEMERAL)
    survivor.wait_logged()
    ensemble.kill()
    survivor.spawn()
    for member in wiped:
        member.wipe()
        wait_stored(member.spawn(), "lost-data=true")
        member.kill()
    survivor.kill()

    for member in wiped:
        member.spawn().wait_alarm("lost_data")
    survivor.spawn()
    ensemble.wait_serving()
    assert ensemble.leader() is survivor
    assert_all_have(ensemble, "/precious")
    assert "best history" in survivor.wait_alarm("data_may_be_lost")

    # Unlike `ensemble recover`, this ends no sessions, so the handbook says to restart all clients.
    assert old_session.exists("/lock")


@pytest.mark.parametrize("order", [(1, 2, 3), (3, 2, 1)], ids=["newest is whole", "newest is set back"])
def test_members_restored_from_hot_copies_go_on_with_the_newest(sandbox, order):
    """On members 1 and 2 the directory `ferrokeeper` is newer than `version-2`, as if `tar` had read it later."""
    ensemble = sandbox.ensemble(THREE)
    wait_until_all_know_each_other(ensemble)
    session, copies = ensemble.leader().session(), {}
    for sid in order:
        member = ensemble[sid]
        session.create(f"/before-{sid}")
        ensemble.wait_equal_zxid()
        directory = member.data if sid == 3 else member.data / "version-2"
        member.pause()
        copies[directory] = shutil.copytree(directory, sandbox.path / f"copy{sid}")
        member.resume()
    session.create("/after")
    ensemble.wait_equal_zxid()
    for member in ensemble:
        member.stop()
    for directory, copy in copies.items():
        put_back(copy, directory)

    ensemble[3].spawn()
    ensemble[1].spawn().wait_alarm("lost_data")
    ensemble[2].spawn().wait_alarm("files_lost")
    ensemble.wait_serving()
    assert_all_have(ensemble, f"/before-{order[-1]}")
    for member in ensemble:
        member.wait_alarm("data_may_be_lost")
        assert "lost_data" not in member.alarms()


def restore_one_by_one(sandbox, set_back):
    """Leaves only member 3 running. It has the newest copy, but member 2 has shown that copy to be stale."""
    ensemble = sandbox.ensemble(THREE)
    wait_until_all_know_each_other(ensemble)
    oldest, informant, newest = ensemble
    session, copies = ensemble.leader().session(), {}
    for member in ensemble:
        session.create(f"/before-{member.sid}")
        ensemble.wait_equal_zxid()
        directory = member.data / "version-2" if member.sid in set_back else member.data
        member.pause()
        copies[member] = (shutil.copytree(directory, sandbox.path / f"copy{member.sid}"), directory)
        member.resume()
    session.create("/after")
    informant.wait_position(newest, ensemble.wait_equal_zxid())
    oldest.stop()
    newest.stop()
    put_back(*copies[newest])
    newest.spawn().wait_alarm("lost_data")
    informant.stop()
    for member in (oldest, informant):
        put_back(*copies[member])
    return ensemble


@pytest.mark.extended
@pytest.mark.parametrize("set_back", [(1, 2), (2,)], ids=["oldest is set back", "oldest is whole"])
def test_members_restored_one_by_one_go_on_with_the_newest(sandbox, set_back):
    ensemble = restore_one_by_one(sandbox, set_back)
    ensemble[2].spawn().wait_alarm("lost_data")
    ensemble[1].spawn()
    ensemble.wait_serving()
    assert_all_have(ensemble, "/before-3")
    for member in ensemble:
        member.wait_alarm("data_may_be_lost")
        assert "lost_data" not in member.alarms()


def older_majority_beside_a_stale_member(sandbox):
    ensemble = restore_one_by_one(sandbox, set_back=())
    # Member 2 would show member 1 to be stale too, if it had stored a position between their copies.
    put_back(ensemble[2].data, ensemble[1].data)
    ensemble[1].write_myid()
    return ensemble


@pytest.mark.extended
def test_stale_member_leads_an_older_majority(sandbox):
    ensemble = older_majority_beside_a_stale_member(sandbox)
    start_in_order(ensemble[1], ensemble[2])
    ensemble.wait_serving()
    assert_all_have(ensemble, "/before-3")


@pytest.mark.extended
def test_stale_member_keeps_a_copy_of_what_an_older_majority_lacks(sandbox):
    ensemble = older_majority_beside_a_stale_member(sandbox)
    ensemble[3].pause()
    ensemble.wait_serving(ensemble[1].spawn(), ensemble[2].spawn())
    ensemble[3].resume()
    ensemble.wait_serving()
    assert not ensemble[3].session().exists("/before-3")
    assert "/before-3" in ferrokeeper("history", ensemble[3].data / "ferrokeeper/quarantine/replaced")


@pytest.mark.extended
@pytest.mark.parametrize(("voters", "observers"), [(3, 0), (1, 1)], ids=["third voter", "observer of a sole voter"])
def test_member_joins_a_set_back_majority_and_keeps_a_copy(sandbox, voters, observers):
    ensemble = sandbox.ensemble(THREE[:voters], THREE[:observers], settings={"standaloneEnabled": "false"})
    *majority, late = ensemble
    session = late.session()
    session.create("/before")
    ensemble.wait_equal_zxid()
    for member in majority:
        wait_stored(member, "confirmed=true")
        member.pause()
        shutil.copytree(member.data / "version-2", member.directory / "copy")
        member.resume()
    session.create("/after")
    ensemble.wait_equal_zxid()
    wait_stored(late, "confirmed=true")
    for member in [late, *majority]:
        member.stop()
    for member in majority:
        put_back(member.directory / "copy", member.data / "version-2")
        member.spawn()
    ensemble.wait_serving()

    late.start()
    assert_all_have(ensemble, "/before")
    assert not late.session().exists("/after")
    assert "quarantine/replaced" in late.wait_alarm("data_may_be_lost")
    assert "/after" in ferrokeeper("history", late.data / "ferrokeeper/quarantine/replaced")


def test_observer_that_is_ahead_of_all_voters_keeps_a_copy_and_raises_an_alarm(sandbox):
    ensemble = sandbox.ensemble(THREE, ["ferrokeeper"])
    lagging, *wiped, observer = ensemble
    wait_stored(lagging, "had-data=1,2,3,4")
    lagging.kill()
    ensemble.wait_serving(*wiped, observer)
    observer.session().create("/acknowledged")
    for member in wiped:
        member.kill()
    lagging.spawn()
    for member in wiped:
        member.wipe()
    wiped[0].spawn().wait_alarm("lost_data")
    wiped[1].spawn()
    assert "quarantine/replaced" in observer.wait_alarm("data_may_be_lost")
    copy = observer.data / "ferrokeeper/quarantine/replaced"
    eventually("the write in the copy", lambda: copy.exists() and observer.mode())
    assert "/acknowledged" in ferrokeeper("history", copy)


def test_ids_that_were_removed_from_zoo_cfg_are_free_for_new_servers(sandbox):
    ensemble = sandbox.ensemble(THREE, settings={"standaloneEnabled": "false"})
    survivor, new, _ = ensemble
    wait_until_all_know_each_other(ensemble)
    ensemble.kill()
    three = survivor.config.read_text()
    survivor.config.write_text(re.sub(r"server\.[23]=.*\n", "", three))
    ensemble.wait_serving(survivor.spawn())
    wait_stored(survivor, "had-data=1")
    survivor.kill()

    survivor.config.write_text(three)
    new.wipe()
    ensemble.wait_serving(survivor.spawn(), new.spawn())


@pytest.mark.extended
def test_wiped_member_stops_serving_its_empty_tree_read_only(sandbox):
    ensemble = sandbox.ensemble(THREE, settings={"readonlymode.enabled": "true"})
    informant, wiped, _ = ensemble
    wait_until_all_know_each_other(ensemble)
    ensemble.kill()
    wiped.wipe()
    wiped.spawn()
    eventually("the empty member to be read-only", lambda: wiped.mode() == "read-only")

    informant.spawn()
    wiped.wait_log("not serving read-only: this member has lost its data")
    assert wiped.mode() is None


def test_restored_ensemble_serves_without_autocreate(sandbox):
    ensemble = sandbox.ensemble(THREE)
    restored, backup = ensemble[1], sandbox.path / "backup"
    restored.session().create("/saved")
    restored.stop()
    ferrokeeper("backup", restored.config, backup)
    ensemble.kill()
    for member in ensemble:
        member.wipe()
        member.settings["db.autocreate"] = "false"
        member.configure()

    ferrokeeper("restore", backup, restored.config)
    for member in ensemble:
        member.spawn()
    ensemble.wait_serving()
    assert_all_have(ensemble, "/saved")


@pytest.mark.extended
def test_candidate_that_nobody_reaches_lets_another_member_lead(sandbox):
    ensemble = sandbox.ensemble(THREE, settings={"tickTime": 200, "initLimit": 10, "syncLimit": 50}, start=False)
    *others, hidden = ensemble
    hidden.configure()
    # The others connect to a port that accepts connections, and never responds.
    with socket.create_server(("127.0.0.1", free_port())) as silent:
        hidden.quorum_port = silent.getsockname()[1]
        for member in others:
            member.configure()
        # The only quorum includes the hidden member, which wins by its id.
        ensemble.wait_serving(hidden.spawn(), others[0].spawn())
        assert ensemble.leader() is others[0]
        assert "Check that they can reach this server's quorum port" in hidden.log()
        hidden.session().create("/served")


def test_new_member_is_remembered_although_its_election_connections_broke_while_it_joined(sandbox, start_ensemble):
    """Otherwise that member could lose its disk, pass for a new one, and elect a member that lags."""
    ensemble = start_ensemble(THREE, start=False)
    new, *others = ensemble
    relays = MemberRelays(sandbox, ensemble, new)
    for member in others:
        member.spawn()
    ensemble.wait_serving()
    leader = ensemble.leader()
    leader.connect().create("/key")
    to_leader = relays.routes[new, leader.quorum_port]
    to_leader.cut()
    new.spawn().wait_log("FOLLOWING server")
    relays.cut()
    for member in others:
        relays.routes[member, new.election_port].disconnect()
    to_leader.heal()
    new.wait_serving()
    relays.heal()
    wait_until_all_know_each_other(ensemble)
