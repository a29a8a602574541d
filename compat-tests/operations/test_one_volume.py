"""`snapshot.atStop`: a start with an empty dataLogDir serves if no write can be missing, and is refused otherwise."""

import shutil

import pytest

from ensemble.accidents.members import remove_timeline
from harness.project import FERROKEEPER
from operations.java_files.files import put_back
from operations.one_volume import AT_STOP, assert_only_its_log_serves, assert_refused, new_log_dir, stopped_server


def run_tool(sandbox, server, *arguments, **options):
    """Runs a command as in a container of its own."""
    new_log_dir(sandbox, server)
    return sandbox.run([FERROKEEPER, *arguments], env={"SERVER_JVMFLAGS": AT_STOP}, **options)


def stopped_ensemble(sandbox):
    """Three members that have created /first, and have stopped cleanly."""
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, flags=[AT_STOP], start=False)
    for member in ensemble:
        new_log_dir(sandbox, member)
    client = ensemble.start().leader().connect()
    client.create("/first")
    client.close()
    ensemble.wait_equal_zxid()
    for member in ensemble:
        member.stop()
    return ensemble


def test_clean_stop_needs_no_log_and_a_kill_does(sandbox):
    server = stopped_server(sandbox)
    new_log_dir(sandbox, server).start().stop()
    server.flags = []  # as when the operator adds the second volume
    client = new_log_dir(sandbox, server).start().connect()
    assert client.exists("/first") and "files_lost" not in server.alarms()
    client.create("/second")
    server.kill()
    assert_only_its_log_serves(sandbox, server, "/second")


def test_unmounted_log_disk_is_refused_by_default(sandbox):
    assert_only_its_log_serves(sandbox, stopped_server(sandbox, flags=[]), "/first")


def test_earlier_log_directory_is_refused_after_a_kill(sandbox):
    server = stopped_server(sandbox)
    earlier = server.settings["dataLogDir"]
    new_log_dir(sandbox, server).start().connect().create("/second")
    server.kill()
    server.edit({"dataLogDir": earlier})
    assert_refused(server)


def test_recover_lets_the_next_container_serve(sandbox):
    server = stopped_server(sandbox)
    server.start().kill()
    assert_refused(new_log_dir(sandbox, server))
    run_tool(sandbox, server, "recover", server.config, "--yes")
    client = new_log_dir(sandbox, server).start().connect()
    assert client.exists("/first")
    client.create("/second")
    server.kill()
    assert_only_its_log_serves(sandbox, server, "/second")


def test_restore_lets_the_next_container_serve_even_if_repeated(sandbox):
    server = stopped_server(sandbox)
    backup = sandbox.path / "backup"
    run_tool(sandbox, server, "backup", server.config, backup)
    server.wipe()
    for exit_code in (0, 1):
        assert run_tool(sandbox, server, "restore", backup, server.config, check=False).returncode == exit_code
        assert new_log_dir(sandbox, server).start().connect().exists("/first")
        server.stop()


def test_whole_ensemble_returns_without_its_logs(sandbox):
    ensemble = stopped_ensemble(sandbox)
    for member in ensemble:
        new_log_dir(sandbox, member).spawn()
    ensemble.wait_serving()
    for member in ensemble:
        assert member.connect().exists("/first")
        assert not member.alarms().keys() & {"repaired", "files_lost", "data_may_be_lost"}


def test_ensemble_recover_lets_the_next_container_serve(sandbox):
    ensemble = stopped_ensemble(sandbox)
    run_tool(sandbox, ensemble[1], "ensemble", "recover", ensemble[1].config, "--yes")
    ensemble[2].wipe()
    for member in (ensemble[1], ensemble[2]):
        new_log_dir(sandbox, member).spawn()
    ensemble.wait_serving()
    assert ensemble[2].connect().exists("/first")


@pytest.mark.java
def test_write_by_standalone_java_needs_its_log(sandbox):
    server = stopped_server(sandbox)
    server.kind = "java"
    client = new_log_dir(sandbox, server).start().connect()
    assert client.exists("/first")
    client.create("/second")
    server.kill()
    server.kind = "ferrokeeper"
    assert_only_its_log_serves(sandbox, server, "/second")


@pytest.mark.java
def test_write_by_a_java_follower_needs_its_log(sandbox):
    ensemble = stopped_ensemble(sandbox)
    member = ensemble[1]
    member.kind = "java"
    ensemble.start()
    member.connect().create("/second")
    member.kill()
    member.kind = "ferrokeeper"
    assert new_log_dir(sandbox, member).start().connect().exists("/second")
    assert "alarm lost_data" in member.log()


def test_member_loses_its_log_any_number_of_times(sandbox):
    """A kill leaves no final snapshot, like a stop with a proposal whose commit the member has not seen."""
    ensemble = stopped_ensemble(sandbox).start()
    member = ensemble.followers()[0]
    for number in range(3):
        member.connect().create(f"/write-{number}")
        member.kill()
        assert new_log_dir(sandbox, member).start().connect().exists(f"/write-{number}")
        assert not member.alarms().keys() & {"repaired", "data_may_be_lost"}
    assert not (member.data / "ferrokeeper/quarantine").exists()


@pytest.mark.parametrize("copy", ["replaced", "without-log"], ids=["with tags", "without tags"])
def test_member_without_its_log_keeps_what_the_leader_lacks(sandbox, copy):
    """The restored majority takes more writes than the third member has, under the same zxids."""
    ensemble = stopped_ensemble(sandbox)
    *restored, old = ensemble
    for member in restored:
        shutil.copytree(member.data, member.directory / "copy")
    ensemble.start()
    old.connect().create("/before-the-restore")
    for member in (old, *restored):
        member.stop()
    (old.data / "version-2/next-start-needs-no-log.tmp").unlink()
    if copy == "without-log":
        remove_timeline(old)

    for member in restored:
        put_back(member.directory / "copy", member.data)
    ensemble.wait_serving(*(new_log_dir(sandbox, member).spawn() for member in restored))
    client = restored[0].connect()
    for number in range(20):
        client.create(f"/since-{number}")

    assert new_log_dir(sandbox, old).start().connect().exists("/since-19")
    dump = [FERROKEEPER, "tree", "dump", "--from", old.config, "--quarantine", copy]
    assert "/before-the-restore" in sandbox.run(dump).stdout
