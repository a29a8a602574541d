"""A member whose tree differs: a quorum tells who is wrong, and only that member replaces the tree."""

import re
import shutil
import subprocess

import pytest

from ensemble.own_addresses import EnsembleOnOwnAddresses
from harness import trees
from harness.ports import free_port
from harness.project import FERROKEEPER
from harness.waiting import eventually

# Both values have the same Adler-32, so the checksums of Java's files do not show the change.
RIGHT, ODD = b"value mmm", b"value nkn"
THREE = ["ferrokeeper"] * 3


def with_value(ensemble):
    session = ensemble.leader().session()
    session.create("/value", RIGHT)
    session.close()
    ensemble.wait_equal_zxid()
    return ensemble


def back_up(member, data, directory, value):
    """Backs up `data` as that of a standalone server, so with the whole log. Returns the files that contain the value."""
    subprocess.run([FERROKEEPER, "backup", member.write("standalone.cfg", f"dataDir={data}\n"), directory], check=True)
    return [file for file in directory.rglob("*") if file.is_file() and value in file.read_bytes()]


def falsify(member):
    """Stops the member, and changes /value in the member's data. The zxids stay."""
    member.stop()
    backup = member.directory / f"backup{member.runs}"
    files = back_up(member, member.data, backup, RIGHT)
    assert files
    for file in files:
        file.write_bytes(file.read_bytes().replace(RIGHT, ODD))
    # Without its identity, the member would take a snapshot at once.
    record, last_repair = member.data / "version-2/ferrokeeper.identity", member.data / "ferrokeeper/last-repair"
    epochs = member.data.glob("version-2/*Epoch")
    kept = {file: file.read_bytes() for file in (record, last_repair, *epochs) if file.exists()}
    member.wipe()
    shutil.copytree(backup / "version-2", member.data / "version-2", dirs_exist_ok=True)
    last_repair.parent.mkdir(exist_ok=True)
    for file, content in kept.items():
        file.write_bytes(content)


def value_at(member):
    session = member.session()
    session.sync()
    value = session.get("/value")[0]
    session.close()
    return value


def check_only_repair(ensemble, odd):
    odd.wait_alarm("repaired")
    ensemble.wait_serving()
    assert [value_at(member) for member in ensemble] == [RIGHT] * len(ensemble.servers)
    assert [member for member in ensemble if "repaired" in member.alarms()] == [odd]
    eventually("the alarm to end", lambda: not any("trees_differ" in member.alarms() for member in ensemble))
    trees.compare(ensemble, repaired=[odd])


@pytest.mark.extended
def test_follower_repairs_itself_once_an_hour(start_ensemble):
    ensemble = with_value(start_ensemble(THREE))
    odd, other = ensemble.followers()
    falsify(odd)
    odd.spawn()
    check_only_repair(ensemble, odd)
    assert back_up(odd, trees.wrong_tree(odd), odd.directory / "evidence", ODD)

    falsify(odd)
    odd.spawn()
    odd.wait_log("not serving clients")
    assert "an hour" in odd.wait_alarm("trees_differ")
    # The member still counts towards the quorum.
    other.kill()
    ensemble.leader().session().create("/later")
    assert odd.mode() is None


@pytest.mark.extended
def test_leader_steps_down_and_no_follower_takes_the_wrong_tree(start_ensemble):
    ensemble = with_value(start_ensemble(THREE))
    odd, (first, second) = ensemble.leader(), ensemble.followers()
    first.stop()
    second.stop()
    falsify(odd)
    odd.spawn()
    first.spawn()
    for member in (odd, first):
        eventually(f"{member} to see the dispute", lambda m=member: "are down" in m.alarms().get("trees_differ", ""))
    # One against one decides nothing.
    assert (odd.mode(), value_at(odd), value_at(first)) == ("leader", ODD, RIGHT)

    second.spawn()
    check_only_repair(ensemble, odd)
    assert re.search("(gave up leadership|looking for a leader): most members have another tree", odd.log())


@pytest.mark.parametrize("master", ["leader", "follower"])
def test_observer_repairs_itself(start_ensemble, master):
    settings = {"observerMasterPort": free_port() if master == "follower" else None}
    ensemble = with_value(start_ensemble(THREE, ["ferrokeeper"], settings, cls=EnsembleOnOwnAddresses))
    (odd,) = ensemble.observers()
    falsify(odd)
    odd.spawn()
    check_only_repair(ensemble, odd)


@pytest.mark.java
def test_followers_of_a_java_leader_raise_an_alarm_and_keep_the_quorum(start_ensemble):
    ensemble = with_value(start_ensemble(["java", "ferrokeeper", "ferrokeeper"]))
    followers = ensemble.followers()
    for member in followers:
        falsify(member)
        member.start()
    assert ensemble.leader().kind == "java"
    ensemble.leader().session().create("/later")
    for member in followers:
        assert "goes on serving" in member.wait_alarm("trees_differ")
    assert [(value_at(member), trees.wrong_tree(member)) for member in followers] == [(ODD, None)] * 2
