"""Housekeeping may fail, but never stops the server, and never destroys what Java would keep."""

import os
import resource
import shutil
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from ensemble.endurance.members import Clock
from harness.needs import UNSHARE_MOUNTS
from harness.project import FERROKEEPER
from harness.server import EXIT_DISK_FAILED, Server
from harness.waiting import eventually

THREE = ["ferrokeeper"] * 3
CHECK_FAILED = "cannot check or write the files"
NOBODY = 65534

# For each periodic task: its thread, the system calls that fail, and their files.
TASKS = {
    "purge": ("checkpoint", "/^unlink", ["version-2/snapshot.0"]),
    "ballast": ("checkpoint", "%file", ["ferrokeeper/log/ballast"]),
    "listing": ("checkpoint", "%file", ["version-2"]),
    "check of the epochs": ("checkpoint", "%file", ["version-2/currentEpoch"]),
    "check of the log": ("checkpoint", "%file", ["version-2/log.*"]),
    "check of the state": ("checkpoint", "%file", ["ferrokeeper/state/db/CURRENT"]),
    "start of a snapshot": ("checkpoint", "openat", ["ferrokeeper/state/next-snapshot.tmp"]),
    "end of a snapshot": ("checkpoint", "fsync", ["ferrokeeper/state/next-snapshot.tmp"]),
    "snapshot mark": ("checkpoint", "openat", ["ferrokeeper/state/snapshot-mark.tmp"]),
    "checkpoint": ("checkpoint", "openat", ["ferrokeeper/state/tables/0"]),
    "commit mark": ("files", "openat", ["ferrokeeper/state/commit-mark", "ferrokeeper/state/commit-mark.tmp"]),
    "positions": ("files", "openat", ["ferrokeeper/state/next-ferrokeeper.identity.tmp"]),
    "client log": ("files", "openat", ["ferrokeeper/clients"]),
}


def inject(sandbox, server, error, thread, calls, names):
    """Makes a task fail, and returns strace's process and a function that counts the failed calls."""
    threads = sandbox.run(
        ["grep", "-slx", thread, *Path(f"/proc/{server.process.pid}").glob("task/*/comm")], check=False
    )
    # A thread that RocksDB starts inherits the name.
    ids = ",".join(Path(line).parent.name for line in threads.stdout.split())
    paths = [path for name in names for path in list(server.data.glob(name)) or [server.data / name]]
    trace = server.write("trace", "")
    options = [f"--inject={calls}:error={error}", *(f"--trace-path={path}" for path in paths)]
    tracer = sandbox.spawn(["strace", f"--attach={ids}", f"--output={trace}", *options])
    return tracer, lambda: trace.read_text().count("INJECTED")


def write_until(server, what, condition):
    def write():
        server.must_run()
        connection = server.connect()
        for _ in range(10):
            connection.create("/n", flags=2)
        connection.close()
        return condition()

    eventually(what, write, interval=0.1)


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.strace
@pytest.mark.parametrize("error", ["EMFILE", "EACCES", "ENOSPC"])
def test_each_task_may_fail(sandbox, start_ensemble, error):
    member = start_ensemble(THREE, settings={"snapCount": 20}).leader()
    for task in TASKS:
        tracer, failures = inject(sandbox, member, error, *TASKS[task])
        write_until(member, f"{task} to fail twice", lambda: failures() >= 2)
        tracer.terminate()
        tracer.wait()
        assert "files_lost" not in member.alarms(), task

    snapshots, checkpoints = member.log().count("Snapshot taken"), member.mntr()["cnt_snapshottime"]
    write_until(member, "a snapshot", lambda: member.log().count("Snapshot taken") > snapshots)
    write_until(member, "a checkpoint", lambda: member.mntr()["cnt_snapshottime"] != checkpoints)
    write_until(member, "a purge", lambda: not (member.data / "version-2/snapshot.0").exists())
    assert member.log().count("cannot write the snapshot mark") == 1
    assert not (member.data / "ferrokeeper/quarantine").exists()
    assert member.stop() == 0


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.strace
@pytest.mark.parametrize("task", ["purge", "checkpoint"])
def test_lasting_failure_raises_an_alarm(sandbox, start_ensemble, task):
    member = start_ensemble(THREE, settings={"snapCount": 20}).leader()
    alarm = f"{task}s_failing"
    tracer, failures = inject(sandbox, member, "EACCES", *TASKS[task])
    write_until(member, "a failure", failures)
    assert alarm not in member.alarms()
    write_until(member, "the alarm", lambda: alarm in member.alarms())

    tracer.terminate()
    tracer.wait()
    write_until(member, "the alarm to clear", lambda: alarm not in member.alarms())


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.strace
@pytest.mark.parametrize("error", ["EMFILE", "EACCES", "ENOSPC"])
def test_compaction_may_fail(sandbox, start_server, error):
    server = start_server({"snapCount": 20}, "ferrokeeper")
    write_until(server, "a checkpoint", lambda: int(server.mntr()["cnt_snapshottime"]) > 0)
    tracer, failures = inject(sandbox, server, error, "rocksdb:low", "openat", [])
    write_until(server, "a compaction to fail", failures)
    tracer.terminate()
    tracer.wait()

    checkpoints = int(server.mntr()["cnt_snapshottime"])
    write_until(server, "further checkpoints", lambda: int(server.mntr()["cnt_snapshottime"]) > checkpoints + 1)
    assert "files_lost" not in server.alarms()
    children = sorted(server.session().children("/"))
    server.kill()
    assert sorted(server.start().session().children("/")) == children


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.strace
def test_compactions_that_keep_failing_raise_an_alarm(sandbox, start_server):
    server = start_server({"snapCount": 20}, "ferrokeeper")
    write_until(server, "a checkpoint", lambda: int(server.mntr()["cnt_snapshottime"]) > 0)
    tracer, failures = inject(sandbox, server, "EACCES", "rocksdb:low", "openat", [])
    write_until(server, "a compaction to fail", failures)
    assert "checkpoints_failing" not in server.alarms()
    write_until(server, "the alarm", lambda: "checkpoints_failing" in server.alarms())
    assert "compactions keep failing" in server.log()

    tracer.terminate()
    tracer.wait()
    write_until(server, "the alarm to clear", lambda: "checkpoints_failing" not in server.alarms())


@pytest.mark.root
@pytest.mark.strace
def test_io_error_stops_the_server_in_an_fsync_but_not_in_a_listing(sandbox, start_server):
    server = start_server(kind="ferrokeeper")
    fail = lambda *options: sandbox.spawn(["strace", "--follow-forks", f"--attach={server.process.pid}", *options])
    tracer = fail("--trace=getdents64", "--inject=getdents64:error=EIO")
    server.wait_log(CHECK_FAILED)
    tracer.terminate()
    tracer.wait()

    # RocksDB reports this one.
    fail(f"--trace-path={server.data}/ferrokeeper/state/tables/0", "--inject=fsync,fdatasync:error=EIO")
    server.connect().create("/a")
    assert server.wait_exit() == EXIT_DISK_FAILED
    assert server.start().connect().exists("/a")


def test_members_outlive_a_lack_of_descriptors(start_ensemble):
    ensemble = start_ensemble(THREE)
    connection = ensemble.leader().connect(60_000)
    connection.create("/before")
    ensemble.wait_equal_zxid()
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for member in ensemble:
        resource.prlimit(member.process.pid, resource.RLIMIT_NOFILE, (3, hard))
    for member in ensemble:
        member.wait_log(CHECK_FAILED)
    connection.create("/during")
    for member in ensemble:
        resource.prlimit(member.process.pid, resource.RLIMIT_NOFILE, (hard, hard))
    connection.create("/after")
    ensemble.wait_equal_zxid()
    assert not any("files_lost" in member.alarms() for member in ensemble)


class ServerWithoutPrivileges(Server):
    def command(self):
        return ["setpriv", "--bounding-set=-all", "--inh-caps=-all", *super().command()]


@pytest.mark.root
@pytest.mark.parametrize(("directory", "mode"), [(".", 0o700), ("version-2", 0o700), ("version-2", 0o755)])
def test_server_outlives_a_wrong_owner(start_server, directory, mode):
    server = start_server({"snapCount": 20}, "ferrokeeper", cls=ServerWithoutPrivileges)
    connection = server.connect(40_000)
    connection.create("/before")
    (server.data / directory).chmod(mode)
    os.chown(server.data / directory, NOBODY, NOBODY)
    write_until(server, "a snapshot to fail", lambda: "cannot write a snapshot" in server.log())
    if mode == 0o700:
        server.wait_log(CHECK_FAILED)
    connection.create("/during")

    os.chown(server.data / directory, 0, 0)
    server.wait_log("Snapshot taken")
    assert "files_lost" not in server.alarms()
    server.kill()
    assert server.start().connect().exists("/during")


def test_start_on_a_linked_backup_changes_nothing_in_production(start_server):
    production = start_server(kind="ferrokeeper")
    connection = production.connect(40_000)
    connection.create("/before")
    eventually("the client log", (production.data / "ferrokeeper/clients").exists)
    production.pause()
    # The first bytes of an append in progress.
    with open(production.data / "version-2/log.1", "r+b") as log:
        log.seek(len(log.read().rstrip(b"\0")))
        log.write(bytes([0, 0, 0, 0, 1, 2, 3, 4, 0, 0, 0, 50, 1]))
    contents = lambda: {path: hash(path.read_bytes()) for path in production.data.rglob("*") if path.is_file()}
    before = contents()

    check = start_server(kind="ferrokeeper", start=False)
    shutil.copytree(production.data, check.data, copy_function=os.link)
    check.start().connect().create("/before/check")
    assert check.stop() == 0
    assert contents() == before

    production.resume()
    connection.create("/before/after")
    production.kill()
    assert production.start().session().children("/before") == ["after"]


def test_linked_backups_erase_no_client(sandbox, start_server):
    server = start_server(kind="ferrokeeper")

    def is_attributed(path):
        return "127.0.0.1" in sandbox.run([FERROKEEPER, "history", server.config, "--path", path]).stdout

    for number in range(3):
        server.connect().create(f"/{number}")
        eventually("the client log", lambda: is_attributed(f"/{number}"))
        os.link(server.data / "ferrokeeper/clients", server.directory / f"backup{number}")
    assert is_attributed("/0")


def test_wrong_clock_of_the_leader_causes_no_snapshot(sandbox, start_ensemble):
    ensemble = start_ensemble(THREE, start=False)
    clock = Clock(sandbox.directory("clock"))
    clock.set(-2 * 86400)
    ensemble[3].env |= clock.env
    follower = ensemble.start().followers()[0]
    follower.connect().create("/a")
    # The thread that writes this file again would write a snapshot in the same round.
    marker = follower.data / "ferrokeeper/state/FORMAT"
    for _ in range(2):
        marker.unlink()
        eventually("a round of housekeeping", marker.exists)
    assert "Snapshot taken" not in follower.log()


def test_rolling_restart_after_a_replaced_disk_keeps_the_history(sandbox, start_ensemble):
    ensemble = start_ensemble(THREE)
    replaced, others = ensemble.leader(), ensemble.followers()
    session = replaced.session()
    session.create("/precious")
    moment = int(time.time()) + 1
    eventually("the moment to pass", lambda: time.time() > moment + 1)
    session.delete("/precious")
    session.close()
    ensemble.wait_equal_zxid()

    replaced.stop()
    replaced.wipe()
    ensemble.leader()
    replaced.start()
    for member in ensemble:
        member.stop()
        ensemble.leader()
        member.start()
        ensemble.wait_serving()

    when = datetime.fromtimestamp(moment, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    for member in others:
        assert any("the leader sends SNAP" in log.read_text() for log in member.directory.glob("run[2-9].log"))
        sandbox.run([FERROKEEPER, "tree", "dump", "/precious", "--time", when, "--from", member.config])


@pytest.mark.java
@pytest.mark.parametrize("interrupted", [False, True])
def test_java_finds_no_gap_in_the_log_before_a_snapshot(start_ensemble, interrupted):
    """Java 3.8 sends a log that is small beside the tree to a learner, without looking for gaps."""
    ensemble = start_ensemble(THREE, ["ferrokeeper"])
    other, lagging, leader, observer = ensemble
    session = leader.session(60_000)
    for member in (observer, lagging):
        session.create(f"/before-{member.sid}")
        ensemble.wait_equal_zxid()
        member.stop()
    for number in range(3):
        session.create(f"/missed-{number}", bytes(1_000_000))
    for _ in range(68):
        session.set("/missed-0", bytes(1_000_000))
    if interrupted:
        # The install stops the server at an old file that it cannot remove, just after the new snapshot has its name.
        obstacle = lagging.data / "version-2/log.0"
        obstacle.mkdir()
        assert lagging.spawn().wait_exit() != 0
        assert "installing a snapshot" in lagging.log()
        obstacle.rmdir()
    lagging.start().wait_log("the leader sends " + ("DIFF" if interrupted else "SNAP"))
    session.close()
    ensemble.wait_equal_zxid()

    for member in (other, lagging, leader):
        member.stop()
    lagging.kind = observer.kind = "java-3.8"
    for member in (lagging, other, observer):
        member.spawn()
    ensemble.wait_serving()
    assert ensemble.leader() is lagging
    assert observer.session().exists("/missed-1")


@pytest.mark.root
@pytest.mark.mounts
def test_full_follower_keeps_its_reserve_through_failed_starts(sandbox, start_ensemble):
    # The disk must outlive the follower's processes, so another process holds the mount.
    point = sandbox.directory("disk")
    mount = 'mount -t tmpfs -o size=32m none "$0" && mkdir "$0/data" && exec sleep infinity'
    holder = sandbox.spawn([*UNSHARE_MOUNTS, "sh", "-c", mount, point])
    ensemble = start_ensemble(THREE, start=False)
    follower = ensemble[1]
    follower.data = Path(f"/proc/{holder.pid}/root{point}/data")
    eventually("the disk", follower.data.exists)
    session = ensemble.start().leader().session(60_000)
    session.create("/kept", bytes(1_000_000))
    ensemble.wait_equal_zxid()
    free = lambda: shutil.disk_usage(follower.data).free
    follower.data.with_name("filler").write_bytes(bytes(free() - (1 << 20)))
    paths = [f"/{number}" for number in range(100)]
    for path in paths:
        session.create(path, bytes(100_000))
    assert follower.wait_exit() == EXIT_DISK_FAILED

    for _ in range(3):
        assert follower.spawn().wait_exit() == EXIT_DISK_FAILED
        assert free() >= 4 << 20
        session.ping()
    for path in paths:
        session.delete(path)
    follower.start()
    ensemble.wait_equal_zxid()
