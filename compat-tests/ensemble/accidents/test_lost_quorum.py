"""A majority is lost for good: `ferrokeeper ensemble recover`, the backup of a survivor, and a restored ensemble."""

import re
import shutil

import pytest

from ensemble.accidents.recoveries import (
    RECONFIG,
    create,
    join_option,
    lose,
    recover,
    refusal,
    start,
    wait_looking,
    wait_znodes,
)
from harness.project import FERROKEEPER
from harness.server import SUPER_PASSWORD, ferrokeeper
from harness.waiting import eventually
from harness.wire import CLOSE, CREATE, create_body
from security.sasl import ENABLED, REQUIRED, SaslEnsemble
from security.tls.stores import quorum_settings


def test_uncommitted_end_of_the_log_is_reported_by_backup_and_kept_by_recover(sandbox):
    ensemble = start(sandbox, settings={"syncLimit": 120})
    survivor, *others = ensemble.leader(), *ensemble.followers()
    client = survivor.connect()
    client.create("/lock", flags=1)
    for member in others:
        member.pause()
    # The survivor cannot tell this write from one that the others have acknowledged.
    client.send(CREATE, create_body("/tail", b"", 0))
    eventually("the write in the log", lambda: survivor.on_disk(b"/tail"))
    survivor.kill()
    lose(*others)

    assert re.search(r"left out: the last [1-9]", ferrokeeper("backup", survivor.config, sandbox.path / "backup"))
    recover(survivor)
    # A bare quorum, because all voters together need no recovery.
    wait_znodes([survivor.spawn(), others[0].spawn()], "kept", "tail")
    # A client that has seen zxids that are lost now is not turned away.
    survivor.connect(last_zxid=client.last_zxid + (100 << 32)).create("/new")


@pytest.mark.parametrize("autocreate", ["true", "false"])
def test_restored_and_recovered_member_leads_an_empty_one(sandbox, autocreate):
    ensemble = start(sandbox)
    ferrokeeper("backup", ensemble[1].config, sandbox.path / "backup")
    lose(*ensemble)
    for member in ensemble:
        member.settings["db.autocreate"] = autocreate
        member.configure()
    ferrokeeper("restore", sandbox.path / "backup", ensemble[1].config)
    recover(ensemble[1])
    wait_znodes([ensemble[3].spawn(), ensemble[1].spawn()], "kept")


def test_survivor_that_joins_an_older_tree_keeps_its_data_each_time(sandbox):
    ensemble = start(sandbox)
    lagging, survivor, lost = ensemble
    copies = {"before-join-1": "/first", "before-join": "/second"}
    for path in copies.values():
        lagging.stop()
        ensemble.wait_serving(survivor, lost)
        create(ensemble, path)
        survivor.stop()
        lose(lost)
        recover(lagging)
        wait_znodes([lagging.spawn(), lost.spawn()], "kept")
        recover(survivor, join_option(lagging))
        wait_znodes([survivor.spawn()], "kept")
    for name, path in copies.items():
        sandbox.run([FERROKEEPER, "tree", "dump", path, "--from", survivor.config, "--quarantine", name])


def test_restored_ensemble_serves_without_autocreate_once_all_members_run(sandbox):
    ensemble = start(sandbox)
    ferrokeeper("backup", ensemble[1].config, sandbox.path / "backup")
    lose(*ensemble)
    ferrokeeper("restore", sandbox.path / "backup", ensemble[1].config)
    for member in ensemble:
        member.settings["db.autocreate"] = "false"
        member.configure()
        member.spawn()
    wait_znodes(ensemble, "kept")


def test_unused_ensemble_of_empty_members_yields(sandbox):
    ensemble = start(sandbox)
    ensemble[1].kill()
    lose(ensemble[2], ensemble[3])
    ensemble.wait_serving(ensemble[2].spawn(), ensemble[3].spawn())
    # More transactions than the survivor has, in the same epoch.
    for _ in range(5):
        ensemble[2].connect().close()
    ensemble.wait_equal_zxid()
    recover(ensemble[1])
    ensemble[1].spawn()
    for member in (ensemble[2], ensemble[3]):
        member.wait_log("replaces this one")
    wait_znodes(ensemble, "kept")


def test_unused_members_yield_with_an_uncommitted_session_and_after_an_absence(sandbox):
    ensemble = start(sandbox, settings={"syncLimit": 120})
    ensemble[1].kill()
    lose(ensemble[2], ensemble[3])
    recover(ensemble[1])
    ensemble.wait_serving(ensemble[2].spawn(), ensemble[3].spawn())
    leader, [follower] = ensemble.leader(), ensemble.followers()
    client = leader.connect()
    follower.pause()
    client.send(CLOSE)
    eventually("the transaction in the log", lambda: "closeSession" in ferrokeeper("history", leader.config))
    ensemble[1].spawn()
    leader.wait_log("replaces this one")
    wait_znodes([ensemble[1], leader], "kept")
    # The other member has missed the recovery.
    follower.kill()
    wait_znodes([follower.spawn().wait_serving()], "kept")


def test_ensemble_with_writes_does_not_yield(sandbox):
    ensemble = start(sandbox)
    ensemble[1].kill()
    lose(ensemble[2], ensemble[3])
    recover(ensemble[1])
    ensemble.wait_serving(ensemble[2].spawn(), ensemble[3].spawn())
    create(ensemble, "/meanwhile")
    assert "is serving another ensemble" in refusal(sandbox, ensemble[1])
    ensemble[1].spawn()
    for member in (ensemble[2], ensemble[3]):
        member.wait_alarm("foreign_member")
    wait_znodes([ensemble[2], ensemble[3]], "meanwhile")
    assert ensemble[1].mode() is None


def test_refusals(sandbox):
    ensemble = start(sandbox, voters=5)
    assert "this server is running" in refusal(sandbox, ensemble[1])
    ensemble[1].stop()
    assert "the quorum is not lost" in refusal(sandbox, ensemble[1])
    create(ensemble, "/later")
    lose(ensemble[3], ensemble[4], ensemble[5])
    wait_looking(ensemble[2])
    assert "has no data" in refusal(sandbox, ensemble[3])
    assert "server 2 is ahead" in refusal(sandbox, ensemble[1])
    assert "will continue from" in recover(ensemble[2], "--dry-run")

    ensemble[2].stop()
    assert "server 1 may be ahead" in refusal(sandbox, ensemble[2], "--voters", "1,2")
    assert "must name this server" in refusal(sandbox, ensemble[2], "--voters", "1")
    identity = ensemble[2].data / "version-2/ferrokeeper.identity"
    before = identity.read_bytes()
    for answer in ("", "no\n"):
        assert "nothing was changed" in refusal(sandbox, ensemble[2], answer=answer)
    assert identity.read_bytes() == before


@pytest.mark.java
@pytest.mark.openssl
def test_members_are_asked_with_tls_and_sasl_and_a_java_member_counts(sandbox):
    kinds = ["ferrokeeper", "java", "ferrokeeper"]
    ensemble = sandbox.ensemble(kinds, settings=quorum_settings() | REQUIRED, cls=SaslEnsemble)
    create(ensemble, "/kept")
    ensemble[1].stop()
    assert "server 3 is serving" in refusal(sandbox, ensemble[1], *ensemble[1].flags)
    ensemble[3].kill()
    said = refusal(sandbox, ensemble[1], *ensemble[1].flags)
    assert "server 2: running, but sends no report" in said and "the quorum is not lost" in said


def test_members_are_asked_while_sasl_is_optional(sandbox):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=ENABLED, cls=SaslEnsemble)
    create(ensemble, "/kept")
    ensemble[1].stop()
    assert "server 2 is serving" in refusal(sandbox, ensemble[1], *ensemble[1].flags)


@pytest.mark.extended
def test_old_members_form_no_quorum_while_they_hear_of_a_recovery(sandbox):
    ensemble = start(sandbox)
    survivor, replaced, old = ensemble
    survivor.kill()
    create(ensemble, "/lost")
    ensemble.kill()
    disk = replaced.data.rename(sandbox.path / "old-disk")
    replaced.write_myid()
    recover(survivor)
    wait_znodes([survivor.spawn(), replaced.spawn()], "kept")
    create(ensemble, "/new")

    old.spawn().wait_alarm("foreign_data")
    wait_znodes([survivor, replaced], "kept", "new")
    assert "/lost" in ferrokeeper("history", old.config)

    # The two old members are a majority, but hear from the recovered member.
    replaced.kill()
    shutil.rmtree(replaced.data)
    disk.rename(replaced.data)
    assert "server 1 has continued" in replaced.spawn().wait_alarm("foreign_data")
    assert (old.mode(), replaced.mode()) == (None, None)

    # They have stored nothing of that, because the recovered member might have been a clone.
    survivor.kill()
    wait_znodes([old, replaced], "kept", "lost")


@pytest.mark.parametrize("settings", [{}, RECONFIG], ids=["static", "dynamic"])
def test_observers_at_a_second_site_become_the_ensemble(sandbox, settings):
    ensemble = start(sandbox, observers=2, settings=settings)
    first, second = ensemble.observers()
    lose(*ensemble.participants())
    wait_looking(second)
    first.stop()
    assert "`--voters 1,2,3,4 --observers 5`" in refusal(sandbox, first)
    recover(first, "--voters", "4,5")
    wait_looking(first.spawn())
    second.stop()
    assert "will join" in recover(second, join_option(first))
    second.spawn()
    wait_znodes([first, second], "kept")
    create(ensemble, "/new")

    # Nothing of the recovery is needed again.
    ensemble.kill()
    wait_znodes([first.spawn(), second.spawn()], "kept", "new")
    assert {first.mode(), second.mode()} == {"leader", "follower"}


def test_voters_go_to_the_data_directory_if_zoo_cfg_cannot_be_replaced(sandbox):
    ensemble = start(sandbox, settings=RECONFIG)
    survivor = ensemble[1]
    ensemble.kill()
    before = survivor.config.read_text()
    # Unlike a permission, this also stops root.
    survivor.config.with_name("zoo.cfg.tmp").mkdir()
    recover(survivor, "--voters", "1")
    wait_znodes([survivor.spawn()], "kept")
    assert survivor.config.read_text() == before


def test_sole_survivor_grows_again_by_reconfiguration(sandbox):
    ensemble = start(sandbox, settings={"reconfigEnabled": "true"})
    survivor, empty = ensemble[1], ensemble[2]
    ensemble.kill()
    recover(survivor, "--voters", "1")
    wait_znodes([survivor.spawn()], "kept")
    empty.wipe()
    empty.configure([survivor, empty])
    wait_znodes([empty.spawn()], "kept")
    survivor.session(auth=SUPER_PASSWORD).reconfig(joining=empty.line)
    eventually("the new voter", lambda: f"server.{empty.sid}=" in survivor.four_letter("conf"))


def test_survivor_that_is_ahead_does_not_join_a_recovery_that_has_not_served(sandbox):
    ensemble = start(sandbox)
    behind, ahead, lost = ensemble
    behind.kill()
    ensemble.wait_serving(ahead, lost)
    ensemble.leader().session().create("/later")
    eventually("the write in the log", lambda: ahead.on_disk(b"/later"))
    ahead.kill()
    lose(lost)
    recover(behind)
    wait_looking(behind.spawn())
    assert "has not served yet, and this server is ahead" in refusal(sandbox, ahead, join_option(behind))

    lose(behind)
    recover(ahead, "--force")
    wait_znodes([ahead.spawn(), behind.spawn()], "kept", "later")


@pytest.mark.extended
def test_backup_that_is_newer_than_the_only_survivor_is_not_discarded(sandbox):
    ensemble = start(sandbox)
    lagging, restored, empty = ensemble
    record = lagging.data / "version-2/ferrokeeper.identity"
    eventually("the survivor to know the others", lambda: "had-data=1,2,3" in record.read_text())
    lagging.kill()
    ensemble.wait_serving(restored, empty)
    restored.session().create("/later")
    restored.stop()
    ferrokeeper("backup", restored.config, sandbox.path / "backup")
    lose(restored, empty)
    ferrokeeper("restore", sandbox.path / "backup", restored.config)
    wait_looking(lagging.spawn())
    assert "will continue" in ferrokeeper("ensemble", "recover", restored.config, "--dry-run")

    restored.spawn().wait_alarm("lost_data")
    empty.spawn().wait_alarm("lost_data")
    lagging.wait_alarm("no_quorum")
    restored.stop()
    recover(restored)
    wait_znodes([restored.spawn(), empty], "kept", "later")


def test_backup_says_that_the_ensemble_was_recovered(sandbox):
    ensemble = start(sandbox)
    survivor, *others = ensemble.leader(), *ensemble.followers()
    command = [FERROKEEPER, "backup", survivor.config, sandbox.path / "backup"]
    eventually("a backup with the identity", lambda: sandbox.run(command) and (command[-1] / "ENSEMBLE").exists())
    survivor.kill()
    lose(*others)
    recover(survivor)
    wait_znodes([survivor.spawn(), others[0].spawn()], "kept")
    assert "has been recovered since the last backup" in sandbox.run(command).stderr
    assert "recovered" not in sandbox.run(command).stderr
