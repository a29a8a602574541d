"""The procedures of a recovery on sites whose members have changed, or whose zoo.cfg is read-only.

The simulator searches such sites at large: `cargo sim --real --procedures`. These cases run real processes.
"""

import re
import shutil

import pytest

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
from harness.server import SUPER_PASSWORD
from harness.session import Unknown
from harness.waiting import eventually


def edit_list(member, lines):
    """Replaces the list in zoo.cfg, as configuration management does."""
    kept = [line for line in member.config.read_text().splitlines() if not line.startswith("server.")]
    member.config.write_text("".join(f"{line}\n" for line in kept + lines))


def start_site(sandbox, is_read_only, settings=RECONFIG):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=settings, start=False)
    for member in ensemble:
        member.configure()
        if is_read_only:
            protect(member)
    ensemble.start()
    create(ensemble, "/kept")
    return ensemble


def reconfigure(ensemble, **change):
    """The caller waits for the outcome, because the connection ends if the leader changes."""
    try:
        assert not isinstance(ensemble.leader().session(auth=SUPER_PASSWORD).reconfig(**change), int)
    except Unknown:
        pass


def test_new_ensemble_keeps_a_reconfiguration_beside_the_list_of_a_read_only_zoo_cfg(sandbox):
    ensemble = start_site(sandbox, is_read_only=False)
    first, second, third = ensemble
    ensemble.kill()
    ensemble.wait_serving(*(member.spawn() for member in ensemble))
    reconfigure(ensemble, joining=third.line)
    for member in ensemble:
        named = r"dynamicConfigFile=.*\.[2-9]0{7}[1-9a-f]"
        eventually("the new list", lambda member=member, named=named: re.search(named, member.config.read_text()))
        protect(member)

    ensemble.kill()
    for member in ensemble:
        sandbox.run([FERROKEEPER, "recover", member.config, "--empty", "--yes"])
    ensemble.wait_serving(*(member.spawn() for member in ensemble))
    reconfigure(ensemble, leaving=str(third.sid))
    eventually("the shorter list", lambda: listed_at(first) == listed_at(second) == {1, 2})

    ensemble.kill()
    ensemble.wait_serving(first.spawn(), second.spawn())
    assert listed_at(first) == listed_at(second) == {1, 2}


def replace(ensemble, old, is_read_only=False):
    """Replaces a stopped member by a new one with the next id."""
    new = ensemble.add("ferrokeeper")
    new.configure()
    if is_read_only:
        protect(new)
    ensemble.wait_serving(new.spawn())
    reconfigure(ensemble, joining=new.line, leaving=str(old.sid))
    for member in ensemble.running():
        eventually(f"the new list at {member}", lambda: (ids := listed_at(member)) and old.sid not in ids)
    ensemble.wait_serving()
    return new


def assert_settled(members, *names):
    """These members serve the znodes with one list, also after a restart of all."""
    for _ in range(2):
        wait_znodes(members, *names)
        assert [listed_at(member) for member in members] == [{member.sid for member in members}] * len(members)
        for member in members:
            member.kill()
        for member in members:
            member.spawn()


@READ_ONLY
def test_survivor_that_was_replaced_while_it_was_down_gives_its_list_to_the_others(sandbox, is_read_only):
    ensemble = start_site(sandbox, is_read_only)
    survivor, *others = ensemble
    survivor.stop()
    new = replace(ensemble, survivor, is_read_only)
    lose(*others, new)

    assert f"--join 127.0.0.1:{survivor.election_port}`" in recover(survivor)
    assert "waits for a quorum of the voters 1, 2, 3" in survivor.spawn().wait_alarm("no_quorum")
    assert "does not list this server" in refusal(sandbox, new, join_option(survivor))
    for member in others:
        join(member, survivor)
    assert_settled([survivor, *others], "kept")


def test_lost_members_with_the_first_list_in_a_read_only_zoo_cfg_join_a_later_member(sandbox):
    ensemble = start_site(sandbox, is_read_only=True)
    old, *lost = ensemble
    old.stop()
    survivor = replace(ensemble, old, is_read_only=True)
    lose(*lost)
    survivor.stop()
    recover(survivor)
    wait_looking(survivor.spawn())
    for member in lost:
        join(member, survivor)
    assert_settled([survivor, *lost], "kept")


def test_joined_members_wait_until_the_operator_empties_them(sandbox):
    ensemble = start(sandbox)
    survivor, *lost = ensemble
    survivor.kill()
    lose(*lost)
    recover(survivor)
    wait_looking(survivor.spawn())
    for member in lost:
        recover(member, join_option(survivor))
    survivor.kill()

    for member in lost:
        assert "waits for the data of server 1" in member.spawn().wait_alarm("lost_data")
    for member in lost:
        member.wait_alarm("no_quorum")
        assert member.mode() is None

    for member in lost:
        empty(member)
    wait_znodes([member.spawn() for member in lost])


def test_repeated_join_keeps_the_history_and_the_first_copy(sandbox):
    ensemble = start(sandbox)
    survivor, other, _ = ensemble
    ensemble.kill()
    recover(survivor)
    wait_looking(survivor.spawn())
    recover(other, join_option(survivor))
    join(other, survivor)
    wait_znodes([survivor, other], "kept")
    other.stop()
    assert "nothing was changed" in recover(other, join_option(survivor))
    assert [copy.name for copy in (other.data / "ferrokeeper/quarantine").iterdir()] == ["before-join"]


@pytest.mark.parametrize("is_repeated", [False, True], ids=["first", "repeated"])
def test_join_keeps_files_that_no_server_can_read(sandbox, is_repeated):
    ensemble = start(sandbox)
    member = ensemble[1]
    lose(member)
    if is_repeated:
        recover(member, join_option(ensemble.leader()))
    (member.data / "version-2").mkdir(exist_ok=True)
    (member.data / "version-2/log.100000001.gz").write_text("precious")
    wait_znodes([join(member, ensemble.leader())], "kept")
    assert (member.data / "ferrokeeper/quarantine/before-join/version-2/log.100000001.gz").exists()


def part_histories(sandbox):
    """Members 1 and 2 are restored while member 3 is down. Only member 3 has /later, and only the others /since."""
    ensemble = start(sandbox, settings=RECONFIG)
    *restored, old = ensemble
    ensemble.kill()
    for member in restored:
        shutil.copytree(member.data, sandbox.path / f"copy{member.sid}")
    ensemble.wait_serving(*(member.spawn() for member in ensemble))
    create(ensemble, "/later")

    ensemble.kill()
    for member in restored:
        shutil.rmtree(member.data)
        (sandbox.path / f"copy{member.sid}").rename(member.data)
    ensemble.wait_serving(*(member.spawn() for member in restored))
    create(ensemble, "/since")
    return ensemble, restored, old


def test_history_of_a_member_that_the_other_side_has_replaced_is_kept(sandbox):
    ensemble, restored, old = part_histories(sandbox)
    new = replace(ensemble, old)
    # The restored members get the higher zxids.
    for path in ("/more", "/most"):
        create(ensemble, path)
    assert "help two-histories" in old.spawn().wait_alarm("foreign_data")

    old.stop()
    for member in (*restored, new):
        member.stop()
    recover(old)
    wait_looking(old.spawn())
    for member in restored:
        join(member, old)
    assert_settled([old, *restored], "kept", "later")


def test_member_with_the_files_of_a_healthy_member_forgets_its_branch(sandbox):
    _, [healthy, _], old = part_histories(sandbox)
    old.spawn().wait_alarm("foreign_data")
    old.stop()

    healthy.pause()
    for pattern in ("snapshot.*", "log.*", "*Epoch"):
        for file in (old.data / "version-2").glob(pattern):
            file.unlink()
        for file in (healthy.data / "version-2").glob(pattern):
            shutil.copy(file, old.data / "version-2")
    healthy.resume()
    wait_znodes([old.spawn()], "kept", "since")


def test_observer_that_is_ahead_gets_a_vote_and_keeps_the_other_members(sandbox):
    ensemble = start(sandbox, observers=1)
    voter, *lost, observer = ensemble
    voter.stop()
    create(ensemble, "/later")
    lose(*lost)
    wait_looking(observer)
    assert "server 4 is ahead" in refusal(sandbox, voter)

    observer.stop()
    recover(observer, *re.search(r"`(--voters .*)`", refusal(sandbox, observer))[1].split())
    wait_looking(observer.spawn())
    for member in (voter, *lost):
        join(member, observer)
    assert_settled(list(ensemble), "kept", "later")


@pytest.mark.parametrize("settings", [{}, {"reconfigEnabled": "true"}], ids=["static", "dynamic"])
def test_refusal_names_the_edit_that_a_read_only_zoo_cfg_needs(sandbox, settings):
    ensemble = start_site(sandbox, is_read_only=True, settings=settings)
    survivor = ensemble[1]
    ensemble.kill()
    record = (survivor.data / "version-2/ferrokeeper.identity").read_bytes()
    lines = re.findall(r"^  (\S+)$", refusal(sandbox, survivor, "--voters", "1"), re.M)
    assert (survivor.data / "version-2/ferrokeeper.identity").read_bytes() == record

    edit_list(survivor, [member.line for member in ensemble if settings] + lines)
    recover(survivor, "--voters", "1")
    assert_settled([survivor.spawn()], "kept")


def test_old_members_with_a_read_only_zoo_cfg_come_back_from_the_standby_site(sandbox):
    ensemble = start_site(sandbox, is_read_only=True)
    old = list(ensemble)
    standby = ensemble.add("ferrokeeper", "observer")
    reconfigure(ensemble, joining=standby.line)
    standby.configure()
    wait_znodes([standby.spawn()], "kept")
    ensemble.kill()
    recover(standby, "--voters", "4")
    wait_znodes([standby.spawn()], "kept")

    for member in old[:2]:
        member.role = "observer"
        reconfigure(ensemble, joining=member.line)
        wait_znodes([join(member, standby)], "kept")
    assert_settled([standby, *old[:2]], "kept")


def test_list_in_the_data_directory_is_named_until_the_operator_deletes_it(sandbox):
    ensemble = start_site(sandbox, is_read_only=True)
    old, member, _ = ensemble
    old.stop()
    replace(ensemble, old, is_read_only=True)
    ensemble.kill()

    def check():
        done = sandbox.run([FERROKEEPER, "config", "check", member.config], check=False)
        return done.stdout + done.stderr

    assert "delete members.dynamic.* in dataDir" in check()
    edit_list(member, [other.line for other in ensemble if other is not old])
    assert "using the members in" in check() and "delete" not in check()

    edit_list(member, [])
    member.edit({"standaloneEnabled": "true", "clientPort": member.port})
    assert "delete members.dynamic.* in dataDir" in check()
    for file in member.data.glob("members.dynamic.*"):
        file.unlink()
    wait_znodes([member.spawn()], "kept")
    assert member.mode() == "standalone"
