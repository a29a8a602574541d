"""Java and Ferrokeeper take turns on the same directories. Java has every write, or does not start."""

import shutil
import signal
import socket

import pytest

from harness.project import FERROKEEPER
from harness.server import ferrokeeper
from harness.waiting import eventually

pytestmark = pytest.mark.java

GUARD = "version-2/snapshot.7ffffffffffffffe"


class Writes:
    """Checks that a server has all earlier writes, and adds one."""

    def __init__(self):
        self.names = {"zookeeper"}

    def extend(self, server):
        session, name = server.session(), f"n{len(self.names)}"
        assert set(session.children("/")) == self.names
        session.create(f"/{name}", bytes(50_000))
        session.close()
        self.names.add(name)
        return server


@pytest.fixture
def writes():
    return Writes()


def switch(server, kind):
    server.stop()
    server.kind = kind
    return server.start()


def refusal(server, kind):
    server.kind = kind
    assert server.spawn().wait_exit() != 0
    return server.log()


@pytest.fixture
def migrated(sandbox, start_server, writes):
    settings = {"dataLogDir": sandbox.directory("logs"), "snapshot.trust.empty": "true"}
    return writes.extend(switch(writes.extend(start_server(settings, "java")), "ferrokeeper"))


@pytest.mark.parametrize("compression", ["gz", "snappy"])
def test_there_and_back_with_compressed_snapshots(start_server, writes, compression):
    server = writes.extend(start_server({"snapshot.compression.method": compression}, "java"))
    writes.extend(switch(server, "java"))
    (server.data / "version-2/log.1").unlink()  # Only the compressed snapshot has the first write.
    for kind in ("ferrokeeper", "java", "ferrokeeper", "ferrokeeper"):
        writes.extend(switch(server, kind))
    assert "importing" not in server.log()
    assert len(list(server.data.glob("version-2.until-*"))) == 2


def test_java_needs_an_export_after_a_crash_and_after_the_finish(migrated, writes):
    migrated.kill()
    assert "run `ferrokeeper export zoo.cfg`" in refusal(migrated, "java")
    ferrokeeper("export", migrated.config)
    writes.extend(migrated.start())

    writes.extend(switch(migrated, "ferrokeeper")).wait_log("ferrokeeper finish-migration")
    ferrokeeper("finish-migration", migrated.config)
    migrated.stop()
    assert GUARD in (migrated.data / "ferrokeeper/taken-over").read_text(), "earlier versions refuse unlisted files"
    refusal(migrated, "java")
    writes.extend(switch(migrated, "ferrokeeper"))


@pytest.mark.parametrize(
    "appears",
    ["incoming/version-2/snapshot.tmp", "../../../logs/version-2/log.*", "snapshot.?"],
    ids=["while-staging", "after-the-log", "after-the-snapshot"],
)
def test_kill_during_the_stop(migrated, writes, appears):
    migrated.set_disk_faults()
    switch(migrated, "ferrokeeper").set_disk_faults(slow_ms=250)
    migrated.process.send_signal(signal.SIGTERM)
    files = migrated.data / "version-2"
    eventually(appears, lambda: list(files.glob(appears)) or not migrated.running())
    migrated.kill()
    migrated.set_disk_faults()
    # On a starved machine the kill comes later than intended.
    if not (migrated.data / GUARD).exists():
        writes.extend(switch(migrated, "java"))
    else:
        assert "has not stopped cleanly" in refusal(migrated, "java")
    writes.extend(switch(migrated, "ferrokeeper"))


def test_start_waits_for_the_previous_stop(migrated, writes):
    migrated.set_disk_faults()
    switch(migrated, "ferrokeeper").set_disk_faults(slow_ms=500)
    previous = migrated.process
    previous.send_signal(signal.SIGTERM)
    migrated.wait_log("exporting")
    migrated.pause()
    migrated.process, migrated.paused = None, False
    try:
        migrated.set_disk_faults()
        migrated.spawn().wait_log("waiting for the previous server")
    finally:
        previous.send_signal(signal.SIGCONT)
    assert previous.wait() == 0
    writes.extend(migrated.wait_serving())


def test_failed_start_leaves_the_files_to_java(start_server, writes):
    server = writes.extend(start_server({}, "java", admin=True))
    server.stop()
    with socket.create_server(("127.0.0.1", server.admin_port)):
        assert "imported: " in refusal(server, "ferrokeeper")
    for kind in ("java", "ferrokeeper"):
        writes.extend(switch(server, kind))


def test_copy_of_version_2_is_current_or_refused(start_server, writes):
    server = start_server({}, "java")
    hot, cold = (start_server({}, "ferrokeeper", start=False) for _ in range(2))
    # An incremental copy keeps the files from before the migration.
    shutil.copytree(server.data / "version-2", hot.data / "version-2")
    writes.extend(switch(server, "ferrokeeper"))
    shutil.copytree(server.data / "version-2", hot.data / "version-2", dirs_exist_ok=True)
    refusal(hot, "java")
    server.stop()
    shutil.copytree(server.data / "version-2", cold.data / "version-2")
    assert "is from a running Ferrokeeper server" in refusal(hot, "ferrokeeper")
    writes.extend(cold.start())


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM], ids=["crash", "stop"])
def test_tree_that_java_began_empty_does_not_replace_the_data(migrated, how):
    migrated.stop(how)
    for base in (migrated.data, migrated.settings["dataLogDir"]):
        shutil.rmtree(base / "version-2")
    session = switch(migrated, "java").session()
    for _ in range(20):  # Java's zxid overtakes ours.
        session.set("/", b"")
    migrated.stop()
    assert "may lack this server's writes" in refusal(migrated, "ferrokeeper")


def test_unusable_java_files_do_not_displace_the_data(migrated, writes):
    migrated.stop()
    (snapshot,) = migrated.data.glob("version-2/snapshot.*")
    snapshot.rename(snapshot.with_suffix(".ff")).write_text("garbage")
    refusal(migrated, "ferrokeeper")
    shutil.rmtree(migrated.data / "version-2")
    writes.extend(migrated.start())


def test_salvage_points_to_the_intact_export(sandbox, migrated, writes):
    migrated.stop()
    shutil.rmtree(migrated.settings["dataLogDir"] / "ferrokeeper")
    assert "version-2 has a copy" in sandbox.run([FERROKEEPER, "salvage", migrated.config], check=False).stderr
    shutil.rmtree(migrated.data / "ferrokeeper")
    writes.extend(migrated.start())


def test_java_does_not_start_empty_beside_restored_data(sandbox, migrated, writes):
    migrated.stop()
    ferrokeeper("backup", migrated.config, sandbox.path / "backup")
    ferrokeeper("reset", migrated.config)
    ferrokeeper("restore", sandbox.path / "backup", migrated.config)
    refusal(migrated, "java")
    writes.extend(switch(migrated, "ferrokeeper"))


def test_ensemble_switches_at_once_and_a_member_is_reset(start_ensemble, writes):
    ensemble = start_ensemble(["java"] * 3)
    # The member that stays with Ferrokeeper must accept the two that return.
    for kinds in (["ferrokeeper"] * 3, ["java"] * 3, ["ferrokeeper"] * 3, ["java", "java"], ["ferrokeeper"] * 3):
        writes.extend(ensemble.leader())
        for member in ensemble:
            member.stop()
        for member, kind in zip(ensemble, kinds, strict=False):
            member.kind = kind
            member.spawn()
        ensemble.wait_serving()
    assert not any("data_may_be_lost" in member.alarms() for member in ensemble)

    member = ensemble.followers()[0]
    member.stop()
    shutil.rmtree(member.data / "version-2")
    writes.extend(member.start())
    assert "`ferrokeeper reset zoo.cfg`" in member.log()
    assert "nodes at zxid 0x0 " not in member.log()
    member.stop()
    ferrokeeper("reset", member.config)
    writes.extend(member.start())
    assert "nodes at zxid 0x0 " in member.log()
    assert (member.data / "ferrokeeper/quarantine/reset/ferrokeeper/state/FORMAT").exists()
