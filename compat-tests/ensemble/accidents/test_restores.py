"""All voters are restored from copies of different ages, and start one after the other.

All must then serve a tree that is at least as new as the newest copy of the first quorum, which Java would elect. A copy
that starts after that election stays out if it is on another branch of the history.
"""

import random
import shutil
import subprocess

import pytest

from ensemble.accidents.members import assert_all_have, remove_timeline, start_in_order, wait_stored
from ensemble.upgrade.previous import previous_release
from harness.project import FERROKEEPER, SEED
from harness.waiting import eventually
from operations.java_files.files import put_back

AGES = 3
# What becomes of a member's directory `ferrokeeper`.
FATES = ("kept", "copied", "deleted")


def take_copies(ensemble, moments, elections):
    """Copies each member after the write at its moment, and stops all after one more write."""
    for member in ensemble:
        if member.kind == "ferrokeeper":
            wait_stored(member, "confirmed=true")
    for moment in range(AGES + 1):
        if moment in elections:
            leader = ensemble.leader()
            leader.stop()
            leader.spawn()
            ensemble.wait_serving()
        session = ensemble.leader().session()
        session.create(f"/write-{moment}")
        session.close()
        ensemble.wait_equal_zxid()
        for member in ensemble:
            member.wait_logged()
            if moments[member.sid] == moment:
                member.pause()
                shutil.copytree(member.data, member.directory / "copy")
                member.resume()
    for member in ensemble:
        member.stop()


def restore(member, fate):
    part = "." if fate == "copied" else "version-2"
    put_back(member.directory / "copy" / part, member.data / part)
    if fate == "deleted":
        shutil.rmtree(member.data / "ferrokeeper")


def restored(sandbox, starts, elections=(), kind_of_1="ferrokeeper"):
    """Returns the stopped ensemble. `starts` has each member's id, the moment of its copy and the fate of its directory."""
    print(f"{starts=} {elections=}")
    ensemble = sandbox.ensemble(["ferrokeeper"] * (len(starts) - 1) + [kind_of_1])
    take_copies(ensemble, {sid: moment for sid, moment, _ in starts}, elections)
    for sid, _, fate in starts:
        restore(ensemble[sid], fate)
    return ensemble


def check_restore(sandbox, starts, elections=(), **options):
    ensemble = restored(sandbox, starts, elections, **options)
    start_in_order(*(ensemble[sid] for sid, _, _ in starts))
    of_java = max(moment for _, moment, _ in starts[: len(starts) // 2 + 1])

    # Only a copy from after a later election can be on another branch.
    later = [ensemble[sid] for sid, moment, _ in starts if any(of_java < held <= moment for held in elections)]
    for member in later:
        eventually(f"{member} to serve or stay out", lambda member=member: member.mode() or is_on_other_branch(member))
    joined = [member for member in ensemble if member not in later or member.mode()]
    ensemble.wait_serving(*joined)
    assert_all_have(joined, f"/write-{of_java}")

    # A copy whose last write the ensemble has is on the same branch.
    for sid, moment, _ in starts:
        assert ensemble[sid] in joined or not joined[0].session().exists(f"/write-{moment}")


def is_on_other_branch(member):
    return "another branch" in member.alarms().get("foreign_data", "")


@pytest.mark.extended
def test_newest_copy_that_starts_first_wins(sandbox):
    check_restore(sandbox, [(3, 1, "kept"), (1, 0, "deleted"), (2, 0, "deleted")])


@pytest.mark.extended
@pytest.mark.java
@pytest.mark.parametrize("order", [(1, 2, 3), (2, 1, 3), (2, 3, 1)], ids=["Java first", "Java second", "Java last"])
def test_set_back_members_serve_beside_java(sandbox, order):
    check_restore(sandbox, [(sid, moment, "kept") for sid, moment in zip(order, (1, 0, 2))], kind_of_1="java")


@pytest.mark.release
@pytest.mark.parametrize("previous", [(1,), (2,), (3,), (2, 3)], ids=str)
@pytest.mark.parametrize("fate", ["kept", "deleted"])
@pytest.mark.timeout(5400)  # may build the previous release
def test_restored_members_serve_beside_the_previous_release(sandbox, previous, fate):
    """The binary under test writes each record first, so this is a rollback too."""
    ensemble = restored(sandbox, [(1, 1, "kept"), (2, 0, "deleted"), (3, 0, fate)])
    for sid in previous:
        start_in_order(ensemble[sid])
        ensemble[sid].stop()
        ensemble[sid].binary = previous_release().binary
    start_in_order(*ensemble)
    ensemble.wait_serving()
    assert_all_have(ensemble, "/write-1")


def has_snapshot_with(member, path):
    return any(path.encode() in file.read_bytes() for file in member.data.glob("version-2/snapshot.*[0-9a-f]"))


@pytest.mark.extended
@pytest.mark.parametrize("has_timeline", [True, False], ids=["this release", "0.3.0"])
@pytest.mark.parametrize("all_restart", [False, True])
def test_majority_keeps_its_writes_under_the_zxids_of_a_late_copy(sandbox, all_restart, has_timeline):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3)
    restarted, waiting, late = ensemble
    take_copies(ensemble, {1: 0, 2: 0, 3: None}, elections=[1])
    ensemble.wait_serving(*(member.spawn() for member in ensemble))
    eventually("a snapshot with all writes", lambda: has_snapshot_with(late, f"/write-{AGES}"))
    late.pause()
    # A leader without a log sends a snapshot, which replaces the files of the others.
    shutil.copytree(late.data, late.directory / "copy", ignore=shutil.ignore_patterns("log.*"))
    late.resume()
    late.session().create("/after")
    late.wait_logged()
    for member, fate in [(late, "kept"), (restarted, "deleted"), (waiting, "deleted")]:
        member.stop()
        restore(member, fate)
    if not has_timeline:
        remove_timeline(late)

    ensemble.wait_serving(restarted.spawn(), waiting.spawn())
    session = waiting.session()
    session.create("/acknowledged")
    session.close()
    restarted.stop()
    if has_timeline:
        if all_restart:
            waiting.stop()
        start_in_order(late, *([waiting] if all_restart else []), restarted)
        ensemble.wait_serving(waiting, restarted)
        assert_all_have([waiting, restarted], "/acknowledged")
        eventually("the late copy to stay out", lambda: is_on_other_branch(late))
        assert "another branch" in waiting.wait_alarm("foreign_member")
        return

    if not all_restart:
        start_in_order(late, restarted)
        ensemble.wait_serving()
        assert_all_have(ensemble, "/acknowledged")
        return

    # Without a timeline, no member can tell this from a restore of all three.
    waiting.stop()
    # A copy from an earlier accident must not prevent this one.
    shutil.copytree(waiting.directory / "copy/version-2", waiting.data / "ferrokeeper/quarantine/replaced/version-2")
    start_in_order(late, waiting, restarted)
    ensemble.wait_serving()
    assert_all_have(ensemble, "/write-2")
    dump = [FERROKEEPER, "tree", "dump", "--from", waiting.config, "--quarantine", "replaced"]
    assert "/acknowledged" in sandbox.run(dump).stdout


def recover(member, *options):
    member.stop()
    subprocess.run([FERROKEEPER, "ensemble", "recover", member.config, "--yes", *options], check=True)
    member.spawn()


@pytest.mark.extended
@pytest.mark.parametrize("newest", [1, 2], ids=["newest is set back", "newest is whole"])
def test_majority_that_waits_for_a_dead_voter_serves_after_the_command_that_it_names(sandbox, newest):
    ensemble = restored(sandbox, [(1, int(newest == 1), "kept"), (2, int(newest == 2), "deleted"), (3, 0, "kept")])
    set_back, whole, _ = ensemble
    command = "`ferrokeeper ensemble recover zoo.cfg`"
    start_in_order(set_back, whole)
    assert command in set_back.wait_alarm("lost_data")
    recover(ensemble[newest])
    if ensemble[newest] is set_back:
        source = f"127.0.0.1:{set_back.election_port}"
        assert f"`ferrokeeper ensemble recover zoo.cfg --join {source}`" in whole.wait_alarm("foreign_data")
        recover(whole, "--join", source)
    ensemble.wait_serving()
    assert_all_have([set_back, whole], "/write-1")


@pytest.mark.extended
@pytest.mark.seeded
@pytest.mark.parametrize("case", range(12))
def test_random_restore(sandbox, case):
    rng = random.Random(f"{SEED}-{case}")
    voters = rng.choice([3, 3, 5])
    starts = [(sid, rng.randrange(AGES), rng.choice(FATES)) for sid in rng.sample(range(1, voters + 1), voters)]
    check_restore(sandbox, starts, elections=[moment for moment in range(1, AGES + 1) if rng.random() < 0.3])
