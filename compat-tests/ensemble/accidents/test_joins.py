"""The ways back into an ensemble: `ensemble recover --join`, `recover --empty`, and a deleted `version-2`."""

import fcntl
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from ensemble.accidents.members import wait_stored
from ensemble.accidents.recoveries import (
    READ_ONLY,
    RECONFIG,
    create,
    empty,
    join,
    join_option,
    listed_at,
    lose,
    protect,
    recover,
    refusal,
    start,
    wait_looking,
    wait_znodes,
)
from harness.project import FERROKEEPER
from harness.waiting import eventually

KEEPS = "keeps its data and its vote"
GIVES_UP = "gives up its data"


def copies(member):
    return sorted(copy.name for copy in member.data.glob("ferrokeeper/quarantine/*"))


def assert_in_first_copy(sandbox, member, path):
    sandbox.run([FERROKEEPER, "tree", "dump", path, "--from", member.config, "--quarantine", "before-join"])


def hold_election(ensemble):
    leader = ensemble.leader()
    leader.stop()
    leader.spawn()
    ensemble.wait_serving()


def test_member_of_an_empty_ensemble_joins_despite_its_higher_zxids(sandbox):
    ensemble = start(sandbox, settings=RECONFIG)
    survivor, *emptied = ensemble
    create(ensemble, "/kept/child")
    for member in ensemble:
        wait_stored(member, "confirmed=true")
    survivor.stop()
    lose(*emptied)
    ensemble.wait_serving(*(member.spawn() for member in emptied))
    create(ensemble, "/registration")
    for member in emptied:
        wait_stored(member, "confirmed=true")
    ensemble.kill()
    recover(survivor)
    wait_looking(survivor.spawn())

    said = recover(emptied[0], join_option(survivor), "--dry-run")
    own, theirs = re.findall(r"(\d+) znodes up to zxid (\w+), last written at (\S+)", said)
    assert (own[0], theirs[0]) == ("5", "6")
    assert int(own[1], 16) > int(theirs[1], 16) and own[2] > theirs[2]
    assert "has the data of another ensemble" in said and GIVES_UP in said

    wait_znodes([survivor, *(join(member, survivor) for member in emptied)], "kept")
    assert_in_first_copy(sandbox, emptied[0], "/registration")


@pytest.mark.parametrize("elections", [0, 2])
def test_member_that_is_ahead_of_a_restored_majority_gives_up_its_data(sandbox, elections):
    ensemble = start(sandbox)
    *restored, other = ensemble
    for member in restored:
        wait_stored(member, "confirmed=true")
        member.wait_logged()
        member.pause()
        shutil.copytree(member.data, member.directory / "copy")
        member.resume()
    for _ in range(elections):
        hold_election(ensemble)
    create(ensemble, "/accident")
    other.wait_logged()

    ensemble.kill()
    for member in restored:
        shutil.rmtree(member.data)
        (member.directory / "copy").rename(member.data)
    # No client connects, so the majority logs nothing that would show a fork.
    ensemble.wait_serving(*(member.spawn() for member in restored))

    assert GIVES_UP in recover(other, join_option(restored[0]))
    ensemble.wait_serving(other.spawn())
    wait_znodes(ensemble, "kept")
    assert_in_first_copy(sandbox, other, "/accident")


def test_member_that_lags_keeps_its_data_and_its_vote(sandbox):
    ensemble = start(sandbox)
    lagging, source, lost = ensemble
    lagging.stop()
    create(ensemble, "/later")
    hold_election(ensemble)
    create(ensemble, "/latest")
    lost.kill()
    wait_looking(source)

    said = recover(lagging, join_option(source))
    assert "the same ensemble" in said and KEEPS in said
    wait_znodes([lagging.spawn(), source], "kept", "later", "latest")
    assert copies(lagging) == []


def test_members_join_a_server_that_ran_alone_despite_their_higher_zxids(sandbox):
    ensemble = start(sandbox)
    alone, *others = ensemble
    wait_stored(alone, "confirmed=true")
    alone.stop()
    hold_election(ensemble)
    create(ensemble, "/later")
    ensemble.kill()
    alone.configure([alone])
    alone.spawn().wait_serving().connect().create("/alone")
    alone.stop()
    alone.configure()
    wait_looking(alone.spawn())

    wait_znodes([alone, *(join(member, alone) for member in others)], "kept", "alone")


def test_writes_of_a_standalone_run_are_no_prefix(sandbox):
    ensemble = start(sandbox)
    member = ensemble[1]
    member.stop()
    member.configure([member])
    member.spawn().wait_serving().connect().create("/alone")
    member.stop()
    member.configure()
    for count in range(5):
        create(ensemble, f"/kept/{count}")

    assert GIVES_UP in recover(member, join_option(ensemble.leader()))
    wait_znodes([member.spawn()], "kept")


def test_dry_run_shows_both_sides_of_a_running_pod_that_is_not_listed_yet(sandbox):
    ensemble = start(sandbox, settings=RECONFIG)
    survivor, other, _ = ensemble
    ensemble.kill()
    recover(survivor, "--voters", "1")
    wait_znodes([survivor.spawn()], "kept")
    create(ensemble, "/new")
    wait_looking(other.spawn())

    preview = [join_option(survivor), "--dry-run"]
    assert "does not list this server" in refusal(sandbox, other, *preview)
    said = recover(other, *preview, "--will-be-listed")
    assert re.findall(r"^server (\d).* znodes up to zxid .*, last written at \d", said, re.M) == ["2", "1"]
    assert "continues this server's ensemble" in said and GIVES_UP in said


def test_files_that_cannot_be_opened_move_into_the_quarantine(sandbox):
    ensemble = start(sandbox)
    member = ensemble[1]
    member.stop()
    # A server refuses a dataDir with logs once dataLogDir is another directory.
    member.edit({"dataLogDir": sandbox.directory("log")})
    logs = sorted(log.name for log in member.data.glob("version-2/log.*"))

    assert "files that cannot be read" in recover(member, join_option(ensemble.leader()))
    wait_znodes([member.spawn()], "kept")
    kept = member.data.glob("ferrokeeper/quarantine/before-join/version-2/log.*")
    assert logs and sorted(log.name for log in kept) == logs


@pytest.mark.java
def test_writes_of_a_standalone_java_run_are_no_prefix(sandbox):
    ensemble = start(sandbox)
    member = ensemble.followers()[0]
    member.stop()
    for count in range(10):
        create(ensemble, f"/kept/{count}")
    member.configure([member])
    member.kind = "java"
    member.spawn().wait_serving().connect().create("/alone")
    member.stop()
    member.kind = "ferrokeeper"
    member.configure()

    assert GIVES_UP in recover(member, join_option(ensemble.leader()))
    wait_znodes([member.spawn()], "kept")


@pytest.mark.java
def test_follower_of_a_java_leader_is_a_source(sandbox):
    ensemble = sandbox.ensemble(["java", "ferrokeeper", "ferrokeeper"])
    member, source, _ = ensemble
    create(ensemble, "/kept")
    wait_znodes([join(member, source)], "kept")
    assert copies(member) == ["before-join"]


def test_repeated_loop_keeps_the_first_copies_and_the_quorum(sandbox):
    ensemble = start(sandbox, voters=5)
    first, *others = ensemble
    ensemble.kill()
    recover(first)
    wait_looking(first.spawn())

    def repeat_join(member):
        member.stop()
        assert "nothing was changed" in (said := recover(member, join_option(first)))
        wait_running(member.spawn())
        return said

    def wait_running(member):
        eventually(f"{member} to start", lambda: member.four_letter("ruok"))

    # The first loop ends early, and its member waits for the data.
    wait_running(join(others[0], first))
    repeat_join(others[0])
    join(others[1], first)
    serving = [first, *others[:2]]
    ensemble.wait_serving(*serving)

    # Each of these members is needed for the quorum.
    for member in others[:2]:
        assert KEEPS in repeat_join(member)
        ensemble.wait_serving(*serving)
        assert copies(member) == ["before-join"]
        assert_in_first_copy(sandbox, member, "/kept")
    wait_znodes(serving, "kept")


@pytest.mark.parametrize("options", [[], ["--voters", "1"], ["--force"]], ids=str)
def test_recovery_beside_a_recovered_member_is_refused_and_names_the_join(sandbox, options):
    ensemble = start(sandbox)
    member, recovered, _ = ensemble
    ensemble.kill()
    recover(recovered)
    wait_looking(recovered.spawn())

    said = refusal(sandbox, member, *options)
    assert f"`ferrokeeper ensemble recover zoo.cfg --join 127.0.0.1:{recovered.election_port}`" in said
    assert copies(member) == []

    recovered.stop()
    recover(member, "--voters", "1")
    wait_znodes([member.spawn()], "kept")


def test_sole_voter_of_a_recovery_that_is_given_up_is_told_to_join(sandbox):
    ensemble = start(sandbox)
    survivor, *others = ensemble
    assert "--join" not in empty(survivor)
    wait_znodes([survivor.spawn()], "kept")
    survivor.stop()
    create(ensemble, "/later")
    ensemble.kill()

    recover(survivor, "--voters", "1")
    wait_znodes([survivor.spawn()], "kept")
    survivor.stop()
    ensemble.wait_serving(*(member.spawn() for member in others))

    said = empty(survivor)
    assert "serve an empty tree" in said and "--join HOST" in said
    wait_znodes([join(survivor, others[0])], "kept", "later")
    assert listed_at(survivor) == {1, 2, 3}


@READ_ONLY
def test_deleted_version_2_takes_the_list_of_a_discarded_recovery_with_it(sandbox, is_read_only):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 5, settings=RECONFIG, start=False)
    for member in ensemble:
        member.configure()
        if is_read_only:
            protect(member)
    ensemble.start()
    create(ensemble, "/kept")
    first, second, *majority = ensemble
    ensemble.kill()

    wait_looking(second.spawn())
    recover(first, "--voters", "1,2")
    wait_looking(first.spawn())
    wait_znodes([first, join(second, first)], "kept")
    first.stop()
    second.stop()

    # The member's list has only the two, so it first hears of the others when they elect.
    shutil.rmtree(first.data / "version-2")
    wait_looking(first.spawn())
    for member in majority:
        member.spawn()

    for _ in range(2):
        wait_znodes([*majority, first], "kept")
        assert [listed_at(member) for member in ensemble.running()] == [{1, 2, 3, 4, 5}] * 4
        ensemble.kill()
        for member in (first, *majority):
            member.spawn()


@pytest.mark.parametrize("has_started", [False, True], ids=["stopped", "waiting"])
def test_deleted_version_2_of_a_member_that_had_only_joined_does_not_stop_the_majority(sandbox, has_started):
    ensemble = start(sandbox, voters=5, settings=RECONFIG)
    first, second, *majority = ensemble
    ensemble.kill()
    recover(first, "--voters", "1,2", "--force")
    wait_looking(first.spawn())
    recover(second, join_option(first))
    first.stop()
    if has_started:
        wait_looking(second.spawn())
        second.stop()

    shutil.rmtree(second.data / "version-2")
    wait_looking(second.spawn())
    wait_znodes([*(member.spawn() for member in majority), second], "kept")
    assert [listed_at(member) for member in ensemble.running()] == [{1, 2, 3, 4, 5}] * 4


def test_emptied_members_accept_the_others_once_reconfiguration_is_off(sandbox):
    ensemble = start(sandbox, settings=RECONFIG)
    untouched, *emptied = ensemble
    for member in ensemble:
        eventually("a dynamic file", lambda member=member: "dynamicConfigFile" in member.config.read_text())
    ensemble.kill()
    for member in ensemble:
        member.edit({"reconfigEnabled": "false"})
        member.spawn()
    ensemble.wait_serving()

    for member in emptied:
        empty(member)
        wait_znodes([member.spawn()], "kept")
    untouched.stop()
    ensemble.wait_serving(*emptied)
    wait_znodes([untouched.spawn()], "kept")


@pytest.mark.parametrize("joins", [False, True], ids=["recovery", "join"])
def test_data_stays_locked_from_the_question_to_the_end(sandbox, joins):
    ensemble = start(sandbox)
    member, source, _ = ensemble
    ensemble.kill()
    command = [FERROKEEPER, "ensemble", "recover", member.config]
    if joins:
        recover(source)
        wait_looking(source.spawn())
        command.append(join_option(source))

    process = sandbox.spawn(command, stdin=subprocess.PIPE, log="command")
    output = sandbox.path / "command.log"
    eventually("the question", lambda: "Type yes" in output.read_text())

    # Like a server that starts at the first moment at which it can.
    [path] = member.data.glob("ferrokeeper/state/LOCK")
    with path.open() as lock, ThreadPoolExecutor() as threads:
        locked = threads.submit(fcntl.flock, lock, fcntl.LOCK_EX)
        waiter = re.compile(rf"-> FLOCK .*:{path.stat().st_ino} ")
        try:
            eventually("the wait for the lock", lambda: waiter.search(Path("/proc/locks").read_text()))
        finally:
            process.communicate(b"yes\n")
        locked.result()
    assert process.returncode == 0, output.read_text()
