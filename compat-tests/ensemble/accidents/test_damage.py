"""A member with damaged files repairs itself, and data that may be the last copy of a write is kept aside."""

import re
import shutil

import pytest

from harness.project import FERROKEEPER
from harness.server import ferrokeeper
from harness.waiting import eventually
from operations.admin import prometheus

NODES = {f"node-{number}" for number in range(100)}
THREE = ["ferrokeeper"] * 3


def create_nodes(server):
    session = server.session()
    for name in sorted(NODES):
        session.create(f"/{name}", bytes(100))


def assert_nodes(ensemble, nodes):
    for member in ensemble:
        session = member.session()
        session.sync()
        assert set(session.children("/")) - {"zookeeper"} == nodes, member


def damage_log(server):
    """Overwrites the path of one transaction in place, so that a running server reads the damage too."""
    (file,) = (file for file in server.data.glob("version-2/log.*") if b"/node-50" in file.read_bytes())
    with open(file, "r+b") as opened:
        opened.seek(file.read_bytes().index(b"/node-50"))
        opened.write(b"damaged!")


def kill_without_checkpoint(server):
    """The next start needs the whole log, whenever the last checkpoint was."""
    eventually("the nodes in the log", lambda: server.on_disk(b"/node-99"))
    server.wait_logged()  # Damage beyond the ack mark would pass for a torn end.
    server.kill()
    shutil.rmtree(server.data / "ferrokeeper/state")


def delete_logs(server):
    for file in server.data.glob("version-2/log.*"):
        file.unlink()


def add_log_disk(server):
    server.settings["dataLogDir"] = server.directory / "logs"
    return server


def unmount_log_disk(server):
    (server.directory / "logs").rename(server.directory / "unmounted")
    (server.directory / "logs").mkdir()


def mount_log_disk(server):
    shutil.rmtree(server.directory / "logs")
    (server.directory / "unmounted").rename(server.directory / "logs")


def quarantine(server):
    return server.data / "ferrokeeper/quarantine"


def tool(sandbox, *arguments, check=True):
    return sandbox.run([FERROKEEPER, *arguments], check=check)


def assert_tools_read(sandbox, server, name, *options):
    backup = sandbox.path / f"{name}-backup"
    dump = tool(sandbox, "tree", "dump", "--from", server.config, *options)
    backed_up = tool(sandbox, "backup", server.config, backup, *options)
    for done in (dump, backed_up):
        assert re.search(r"reaches up to zxid 0x\w+, last changed at 2.* are missing", done.stderr), done
    assert "/node-49" in dump.stdout
    assert "/node-49" in tool(sandbox, "tree", "dump", "--from", backup).stdout


@pytest.mark.extended
def test_member_with_a_damaged_log_repairs_itself_and_loses_no_write(start_ensemble, sandbox):
    ensemble = start_ensemble(THREE)
    leader, (damaged, lagging) = ensemble.leader(), ensemble.followers()
    lagging.kill()
    create_nodes(leader)
    leader.kill()
    kill_without_checkpoint(damaged)
    damage_log(damaged)

    damaged.settings |= prometheus.settings()
    damaged.configure()
    damaged.spawn()
    lagging.spawn()
    assert "the log" in damaged.wait_alarm("lost_data")
    # Only the old leader has the nodes, so these two must not form a quorum.
    lagging.wait_alarm("no_quorum")
    assert (damaged.mode(), lagging.mode()) == (None, None)
    assert not quarantine(damaged).exists()
    leader.spawn()
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)
    assert "the log" in damaged.wait_alarm("repaired")
    assert prometheus.scrape(damaged).samples["ferrokeeper_repairs_total"] == 1
    assert "/node-49" in tool(sandbox, "history", quarantine(damaged) / "damaged").stdout
    assert not quarantine(lagging).exists()

    damaged.kill()
    (damaged.data / "version-2/currentEpoch").write_bytes(b"damaged!")
    assert damaged.spawn().wait_exit() == 1
    assert "less than an hour ago" in damaged.log()


def test_leader_that_finds_damage_while_serving_a_learner_repairs_itself(start_ensemble, sandbox):
    ensemble = start_ensemble(THREE)
    leader, lagging = ensemble.leader(), ensemble.followers()[0]
    lagging.session().set("/", b"in use")
    lagging.stop()
    create_nodes(leader)
    # The server may write the last block of its log again.
    leader.session().set("/", bytes(20_000))
    damage_log(leader)

    lagging.spawn()
    assert "was damaged" in leader.wait_alarm("files_lost")
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)
    leader.stop()
    shutil.rmtree(leader.data / "ferrokeeper")
    assert "intact" in ferrokeeper("recover", leader.config)
    assert "/node-99" in tool(sandbox, "tree", "dump", "--from", leader.config).stdout


@pytest.mark.parametrize("is_stand_in", [False, True], ids=["own_name", "as_java"])
def test_member_that_finds_damage_in_what_its_tree_lacks_restarts(start_ensemble, sandbox, is_stand_in):
    ensemble = start_ensemble(THREE, stand_in=sandbox.stand_in() if is_stand_in else None)
    member, *others = ensemble
    create_nodes(member)
    kill_without_checkpoint(member)
    ensemble.kill()
    # Without a leader and a commit mark, the member has checked its log, but applies nothing.
    member.spawn()
    eventually(f"{member} to listen", lambda: member.four_letter("ruok"))
    damage_log(member)

    for other in others:
        other.spawn()
    member.wait_alarm("repaired")
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)
    assert "restarting for a self-repair" in member.log()
    if is_stand_in:
        shown = sandbox.run(["ps", "-ww", "-o", "comm=,args=", member.process.pid]).stdout
        assert shown.split() == ["java", *map(str, member.command())]


@pytest.mark.extended
def test_standalone_server_with_a_damaged_log_starts_after_recover(start_server, sandbox):
    server = start_server(kind="ferrokeeper")
    server.session().close()
    server.stop()
    checkpoint = shutil.copytree(server.data / "ferrokeeper/state", sandbox.path / "checkpoint")
    create_nodes(server.start().wait_first_snapshot())
    kill_without_checkpoint(server)
    checkpoint.rename(server.data / "ferrokeeper/state")
    damage_log(server)
    assert server.spawn().wait_exit() == 1
    assert "`ferrokeeper recover zoo.cfg`" in server.log()
    assert any(b"/node-99" in file.read_bytes() for file in server.data.glob("version-2/log.*"))
    assert_tools_read(sandbox, server, "in-place")
    tool(sandbox, "recover", server.config, "--dry-run")
    assert "nothing was changed" in tool(sandbox, "recover", server.config, check=False).stderr
    assert not quarantine(server).exists()

    for options in ([], ["--quarantine", "damaged"]):
        tool(sandbox, "recover", "--yes", server.config, *options)
        server.start()
        found = set(server.session().children("/")) - {"zookeeper"}
        assert {name for name in NODES if name < "node-50"} <= found <= NODES
        server.session().create("/later")
        assert "in use" in tool(sandbox, "recover", "--yes", server.config, check=False).stderr
        server.stop()
    assert "intact" in ferrokeeper("recover", server.config)
    assert_tools_read(sandbox, server, "copy", "--quarantine", "damaged-1")


def test_tools_write_no_empty_tree_for_unreadable_data(start_server, sandbox):
    server = start_server(kind="ferrokeeper")
    create_nodes(server)
    server.stop()
    for file in [*server.data.glob("ferrokeeper/state/db/0*"), *server.data.glob("version-2/log.*")]:
        file.write_bytes(b"damaged!")
    target = sandbox.path / "target"
    for command, argument in (("backup", target), ("recover", "--yes")):
        done = tool(sandbox, command, server.config, argument, check=False)
        assert (done.returncode, "has no data" in done.stderr) == (1, True), done
    assert not target.exists()


@pytest.mark.parametrize("command", ["recover", "ensemble recover"])
@pytest.mark.extended
def test_ensemble_continues_from_its_saved_trees_after_all_logs_are_lost(start_ensemble, sandbox, command):
    ensemble = start_ensemble(THREE)
    create_nodes(ensemble.leader())
    ensemble.wait_equal_zxid()
    for member in ensemble:
        member.stop()
    for member in ensemble:
        delete_logs(member)
        assert "`ferrokeeper recover zoo.cfg`" in member.spawn().wait_alarm("lost_data")
    ensemble[1].stop()
    assert_tools_read(sandbox, ensemble[1], "in-place")

    chosen = list(ensemble) if command == "recover" else [ensemble[1]]
    for member in chosen:
        member.stop()
        tool(sandbox, *command.split(), "--yes", member.config)
    for member in chosen:
        member.spawn()
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)
    assert all((quarantine(member) / "damaged").exists() for member in ensemble)


@pytest.mark.parametrize("way_out", ["mount", "recover"])
@pytest.mark.extended
def test_lagging_member_does_not_replace_the_newer_data_of_a_damaged_majority(start_ensemble, sandbox, way_out):
    ensemble = start_ensemble(THREE, start=False)
    for member in ensemble:
        add_log_disk(member)
    lagging = ensemble.start().followers()[0]
    lagging.session().set("/", b"in use")
    lagging.stop()
    create_nodes(ensemble.leader())
    first, second = damaged = ensemble.running()
    written = first.session().get("/node-0")[1].czxid
    for member in damaged:
        member.wait_position(member, written)
    for member in damaged:
        member.stop()
        unmount_log_disk(member)
    for member in damaged:
        member.spawn().wait_alarm("lost_data")
    lagging.spawn()
    eventually("the lagging member to serve or to wait", lambda: lagging.mode() or "no_quorum" in lagging.alarms())
    assert lagging.mode() is None
    assert "`ferrokeeper ensemble recover zoo.cfg`" in first.alarms()["lost_data"]

    first.stop()
    if way_out == "mount":
        mount_log_disk(first)
        first.spawn()
    else:
        assert f"server {second.sid}: damaged" in tool(sandbox, "ensemble", "recover", "--yes", first.config).stdout
        ensemble.wait_serving(first.spawn(), second)
        lagging.stop()
        tool(sandbox, "ensemble", "recover", "--yes", f"--join=127.0.0.1:{first.election_port}", lagging.config)
        lagging.spawn()
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)


def test_member_that_was_salvaged_beside_a_serving_majority_joins(start_ensemble, sandbox):
    ensemble = start_ensemble(THREE)
    member = ensemble.followers()[0]
    create_nodes(member)
    kill_without_checkpoint(member)
    damage_log(member)
    tool(sandbox, "recover", "--yes", member.config)
    member.spawn()
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)


def test_member_that_was_salvaged_beside_damaged_members_names_the_way_out(start_ensemble, sandbox):
    ensemble = start_ensemble(THREE)
    salvaged = ensemble.leader()
    create_nodes(salvaged)
    for member in ensemble:
        member.stop()
        delete_logs(member)
    tool(sandbox, "recover", "--yes", salvaged.config)
    for member in ensemble:
        member.spawn()
    assert "`ferrokeeper ensemble recover zoo.cfg`" in salvaged.wait_alarm("lost_data")
    salvaged.stop()
    tool(sandbox, "ensemble", "recover", "--yes", salvaged.config)
    salvaged.spawn()
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)


def test_recover_can_be_undone_when_the_log_turns_up(start_server, sandbox):
    server = add_log_disk(start_server(kind="ferrokeeper", start=False)).start()
    server.session().create("/saved")
    server.stop()
    create_nodes(server.start().wait_first_snapshot())
    server.kill()
    unmount_log_disk(server)
    assert "recovered" in tool(sandbox, "recover", "--yes", server.config).stdout
    mount_log_disk(server)
    for name in ("version-2", "ferrokeeper/state"):
        shutil.rmtree(server.data / name)
    (quarantine(server) / "damaged/version-2").rename(server.data / "version-2")
    server.start()
    assert_nodes([server], NODES | {"saved"})


def test_committed_writes_that_the_leader_lacks_are_kept_aside(start_ensemble, sandbox):
    ensemble = start_ensemble(THREE)
    old_leader, (reverted, lagging) = ensemble.leader(), ensemble.followers()
    client = old_leader.connect()
    client.create("/before")
    # A later expiry could give the lagging member a position by which to detect the old volume.
    client.close()
    ensemble.wait_equal_zxid()
    reverted.stop()
    old_volume = shutil.copytree(reverted.data, sandbox.path / "volume", ignore=shutil.ignore_patterns("ballast"))
    reverted.spawn()
    ensemble.wait_serving()
    lagging.kill()
    create_nodes(old_leader)
    old_leader.stop()
    reverted.kill()
    shutil.rmtree(reverted.data)
    old_volume.rename(reverted.data)

    reverted.spawn()
    lagging.spawn()
    ensemble.wait_serving()
    ensemble.leader().session().create("/after")
    old_leader.spawn()
    ensemble.wait_serving()
    assert_nodes(ensemble, {"before", "after"})
    copy = quarantine(old_leader) / "replaced"
    assert "the leader lacks" in (copy / "reason").read_text()
    assert "/node-99" in ferrokeeper("history", copy)


def test_snapshot_that_loses_nothing_leaves_no_copy(start_ensemble):
    ensemble = start_ensemble(THREE, settings={"forceSnapshotSync": "true"})
    old_leader = ensemble.leader()
    create_nodes(old_leader)
    old_leader.stop()
    ensemble.wait_serving()
    ensemble.leader().session().create("/after")
    old_leader.spawn().wait_log("the leader sends SNAP")
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES | {"after"})
    assert not any(quarantine(member).exists() for member in ensemble)


def test_one_of_two_voters_with_a_torn_log_and_no_mark_gets_the_write_from_the_other(start_ensemble):
    """Zeroed sectors look like a tear. Without the ack mark they may hide an acknowledged write, as they do here."""
    ensemble = start_ensemble(["ferrokeeper"] * 2)
    intact, torn = ensemble
    create_nodes(intact)
    value = b"x" * 4096
    intact.session().set("/", value)
    torn.kill()
    shutil.rmtree(torn.data / "ferrokeeper")
    (file,) = (file for file in torn.data.glob("version-2/log.*") if value in file.read_bytes())
    with open(file, "r+b") as opened:
        opened.seek(file.read_bytes().index(value))
        opened.write(bytes(1024))

    torn.spawn().wait_alarm("files_lost")
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)
    assert torn.session().get("/")[0] == value
