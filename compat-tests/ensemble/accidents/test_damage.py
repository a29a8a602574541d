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
        # In a table of the log, these two end the blocks before and with the damage. The last block is cached.
        session.create(f"/{name}", bytes(20_000 if name in ("node-5", "node-6") else 100))


def assert_nodes(ensemble, nodes):
    for member in ensemble:
        session = member.session()
        session.sync()
        assert set(session.children("/")) - {"zookeeper"} == nodes, member


def damage_log(server):
    """Overwrites the path of one transaction in place, so that a running server reads the damage too."""
    damaged = False
    for file in (server.data / "ferrokeeper/log").glob("**/db/0*"):
        if (offset := file.read_bytes().find(b"/node-50")) >= 0:
            with open(file, "r+b") as opened:
                opened.seek(offset)
                opened.write(b"damaged!")
            damaged = True
    assert damaged


def quarantine(server):
    return server.data / "ferrokeeper/quarantine"


def stored_position(member):
    record = (member.data / "ferrokeeper/state/identity").read_text()
    found = re.search(rf"reached=.*\b{member.sid}:(\d+)", record)
    return int(found[1]) if found else 0


def tool(sandbox, *arguments, check=True):
    return sandbox.run([FERROKEEPER, *arguments], check=check)


def assert_tools_read(sandbox, server, name, *options):
    backup, export = sandbox.path / f"{name}-backup", sandbox.path / f"{name}-export"
    dump = tool(sandbox, "tree", "dump", "--from", server.config, *options)
    backed_up = tool(sandbox, "backup", server.config, backup, *options)
    for done in (dump, backed_up, tool(sandbox, "export", server.config, export, *options)):
        assert re.search(r"reaches up to zxid 0x\w+, last changed at 2.* are missing", done.stderr), done
    assert "/node-49" in dump.stdout
    assert "/node-49" in tool(sandbox, "tree", "dump", "--from", backup).stdout
    assert any(b"/node-49" in file.read_bytes() for file in export.glob("version-2/*"))


def test_member_with_a_damaged_log_repairs_itself_and_loses_no_write(start_ensemble):
    ensemble = start_ensemble(THREE)
    leader, (damaged, lagging) = ensemble.leader(), ensemble.followers()
    lagging.kill()
    create_nodes(leader)
    leader.kill()
    damaged.kill()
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
    assert "/node-49" in ferrokeeper("log", quarantine(damaged) / "damaged")
    assert not quarantine(lagging).exists()

    damaged.kill()
    for mark in (damaged.data / "ferrokeeper/log").glob("**/ack-mark"):
        mark.write_bytes(b"damaged!")
    assert damaged.spawn().wait_exit() == 1
    assert "less than an hour ago" in damaged.log()


@pytest.mark.parametrize("is_stand_in", [False, True], ids=["own_name", "as_java"])
def test_leader_that_finds_damage_while_serving_a_learner_repairs_itself(start_ensemble, sandbox, is_stand_in):
    ensemble = start_ensemble(THREE, stand_in=sandbox.stand_in() if is_stand_in else None)
    lagging = ensemble.followers()[0]
    ensemble.wait_equal_zxid()
    lagging.kill()
    create_nodes(ensemble.leader())
    # A restart moves the log from memory into a table, which is read from the disk.
    others = ensemble.running()
    for member in others:
        member.stop()
    for member in others:
        member.spawn()
    ensemble.wait_serving()
    leader = ensemble.leader()
    damage_log(leader)

    lagging.spawn()
    leader.wait_alarm("repaired")
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)
    assert "restarting for a self-repair" in leader.log()
    if is_stand_in:
        shown = sandbox.run(["ps", "-ww", "-o", "comm=,args=", leader.process.pid]).stdout
        assert shown.split() == ["java", *map(str, leader.command())]


def test_standalone_server_with_a_damaged_log_starts_after_a_salvage(start_server, sandbox):
    server = start_server(kind="ferrokeeper")
    create_nodes(server)
    server.kill()
    damage_log(server)
    assert server.spawn().wait_exit() == 1
    assert "`ferrokeeper salvage zoo.cfg`" in server.log()
    assert any(b"/node-99" in file.read_bytes() for file in server.data.glob("ferrokeeper/log/db/0*"))
    assert_tools_read(sandbox, server, "in-place")
    tool(sandbox, "salvage", server.config, "--dry-run")
    assert not quarantine(server).exists()

    for options in ([], ["--quarantine", "damaged"]):
        tool(sandbox, "salvage", server.config, *options)
        server.start()
        found = set(server.session().children("/")) - {"zookeeper"}
        assert {name for name in NODES if name < "node-50"} <= found <= NODES
        server.session().create("/later")
        assert "in use" in tool(sandbox, "salvage", server.config, check=False).stderr
        server.stop()
    assert "intact" in ferrokeeper("salvage", server.config)
    assert_tools_read(sandbox, server, "copy", "--quarantine", "damaged-1")


def test_tools_write_no_empty_tree_for_unreadable_data(start_server, sandbox):
    server = start_server(kind="ferrokeeper")
    create_nodes(server)
    server.stop()
    for file in server.data.glob("ferrokeeper/*/db/0*"):
        file.write_bytes(b"damaged!")
    target = sandbox.path / "target"
    for command in (["backup", server.config, target], ["export", server.config, target], ["salvage", server.config]):
        done = tool(sandbox, *command, check=False)
        assert (done.returncode, "has no data" in done.stderr) == (1, True), done
    assert not target.exists()


@pytest.mark.parametrize("command", ["salvage", "recover"])
def test_ensemble_continues_from_its_saved_trees_after_all_logs_are_lost(start_ensemble, sandbox, command):
    ensemble = start_ensemble(THREE)
    create_nodes(ensemble.leader())
    ensemble.wait_equal_zxid()
    for member in ensemble:
        member.stop()
    for member in ensemble:
        shutil.rmtree(member.data / "ferrokeeper/log")
        assert "`ferrokeeper salvage zoo.cfg`" in member.spawn().wait_alarm("lost_data")
    ensemble[1].stop()
    assert_tools_read(sandbox, ensemble[1], "in-place")

    chosen = list(ensemble) if command == "salvage" else [ensemble[1]]
    for member in chosen:
        member.stop()
        tool(sandbox, *(["salvage"] if command == "salvage" else ["ensemble", "recover", "--yes"]), member.config)
    for member in chosen:
        member.spawn()
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)
    assert all((quarantine(member) / "damaged").exists() for member in ensemble)


@pytest.mark.parametrize("way_out", ["mount", "recover"])
def test_lagging_member_does_not_replace_the_newer_data_of_a_damaged_majority(start_ensemble, sandbox, way_out):
    ensemble = start_ensemble(THREE)
    lagging = ensemble.followers()[0]
    lagging.session().set("/", b"in use")
    lagging.stop()
    create_nodes(ensemble.leader())
    first, second = damaged = ensemble.running()
    written = first.session().get("/node-0")[1].czxid
    eventually("the positions to be stored", lambda: all(stored_position(member) >= written for member in damaged))
    for member in damaged:
        member.stop()
        (member.data / "ferrokeeper/log").rename(member.directory / "unmounted")
    for member in damaged:
        member.spawn().wait_alarm("lost_data")
    lagging.spawn()
    eventually("the lagging member to serve or to wait", lambda: lagging.mode() or "no_quorum" in lagging.alarms())
    assert lagging.mode() is None
    assert "`ferrokeeper ensemble recover zoo.cfg`" in first.alarms()["lost_data"]

    first.stop()
    if way_out == "mount":
        shutil.rmtree(first.data / "ferrokeeper/log")
        (first.directory / "unmounted").rename(first.data / "ferrokeeper/log")
        first.spawn()
    else:
        assert f"server {second.sid}: damaged" in tool(sandbox, "ensemble", "recover", "--yes", first.config).stdout
        ensemble.wait_serving(first.spawn(), second)
        lagging.stop()
        tool(sandbox, "ensemble", "recover", "--yes", lagging.config)
        lagging.spawn()
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)


def test_member_that_was_salvaged_beside_a_serving_majority_joins(start_ensemble, sandbox):
    ensemble = start_ensemble(THREE)
    member = ensemble.followers()[0]
    create_nodes(member)
    member.kill()
    damage_log(member)
    tool(sandbox, "salvage", member.config)
    member.spawn()
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)


def test_member_that_was_salvaged_beside_damaged_members_names_the_way_out(start_ensemble, sandbox):
    ensemble = start_ensemble(THREE)
    salvaged = ensemble.leader()
    create_nodes(salvaged)
    for member in ensemble:
        member.stop()
        shutil.rmtree(member.data / "ferrokeeper/log")
    tool(sandbox, "salvage", salvaged.config)
    for member in ensemble:
        member.spawn()
    assert "`ferrokeeper ensemble recover zoo.cfg`" in salvaged.wait_alarm("lost_data")
    salvaged.stop()
    tool(sandbox, "ensemble", "recover", "--yes", salvaged.config)
    salvaged.spawn()
    ensemble.wait_serving()
    assert_nodes(ensemble, NODES)


def test_salvage_can_be_undone_when_the_log_turns_up(start_server, sandbox):
    server = start_server(kind="ferrokeeper")
    server.session().create("/saved")
    server.stop()
    server.start()
    create_nodes(server)
    server.kill()
    log, state = server.data / "ferrokeeper/log", server.data / "ferrokeeper/state"
    unmounted = log.rename(sandbox.path / "unmounted")
    tool(sandbox, "salvage", server.config)
    for old, place in ((unmounted, log), (quarantine(server) / "damaged/ferrokeeper/state", state)):
        shutil.rmtree(place)
        old.rename(place)
    server.start()
    assert_nodes([server], NODES | {"saved"})


def test_committed_writes_that_the_leader_lacks_are_kept_aside(start_ensemble, sandbox):
    ensemble = start_ensemble(THREE)
    old_leader, (reverted, lagging) = ensemble.leader(), ensemble.followers()
    old_leader.session().create("/before")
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
    assert "/node-99" in ferrokeeper("log", copy)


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
