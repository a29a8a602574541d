"""`ferrokeeper backup --server`, which works through the client port, and `--keep`."""

import contextlib
import json
import os
import struct
import time
from pathlib import Path

import pytest

from harness.project import FERROKEEPER
from harness.server import SUPER_DIGEST, SUPER_PASSWORD, ferrokeeper
from harness.session import set_body
from harness.waiting import eventually
from harness.wire import DELETE, SET
from operations.backup.backups import (
    ENSEMBLE_SETTINGS,
    SESSION_MS,
    SETTINGS,
    Writer,
    fails,
    restored_tree,
    succeeds,
)
from security import calls

AS_SUPER_USER = ("--auth", f"digest:{SUPER_PASSWORD}")
WITH_SUPER_USER = SETTINGS | {"DigestAuthenticationProvider.superDigest": SUPER_DIGEST}
KEEPS_LOG = {"autopurge.purgeInterval": 0}
ADMIN, BACKUP, LOG, SNAPSHOT = 9003, 4, 2, 3


@pytest.fixture
def server(start_server):
    return start_server(WITH_SUPER_USER | KEEPS_LOG, "ferrokeeper")


def back_up(source, directory, *options):
    options = (*AS_SUPER_USER, "--output", "json", *options)
    return json.loads(ferrokeeper("backup", "--server", source.connect_string, directory, *options))


def back_up_with_warning(sandbox, source, directory, warning, *options):
    options = (*AS_SUPER_USER, "--output", "json", *options)
    done = sandbox.run([FERROKEEPER, "backup", "--server", source.connect_string, directory, *options])
    assert warning in done.stderr
    return json.loads(done.stdout)


def refusal(sandbox, server):
    return fails(sandbox, "backup", "--server", server.connect_string, "backup", *AS_SUPER_USER)


def request(connection, part, start, end=0):
    """Sends a request as the tool does, and returns the reader of a successful response."""
    error, reply = connection.call(ADMIN, struct.pack(">iiqq", BACKUP, part, start, end))
    assert (error, reply.take("?")) == (0, True), reply.data
    return reply


def snapshot_files(server):
    """The temporary snapshots that the server has open."""
    found = []
    for descriptor in Path(f"/proc/{server.process.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            found.append(os.readlink(descriptor))
    return [name for name in found if "/snapshot-" in name]


def test_members_take_turns_under_load(sandbox, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=ENSEMBLE_SETTINGS | KEEPS_LOG)
    directory, writer, runs = sandbox.path / "backup", Writer(ensemble[1]), []
    with writer.running():
        for member in (2, 3, 1, 2):
            writer.write_for(0)
            acknowledged = writer.writes[-1]
            runs.append(back_up(ensemble[member], directory, *["--full"] * (member == 1)))
            assert int(runs[-1]["last_zxid"], 16) >= acknowledged.zxid
    ensemble.wait_equal_zxid()
    # The same directory also takes a local backup.
    ferrokeeper("backup", ensemble[3].config, directory)
    ensemble.kill()
    assert [run["snapshot"] is not None for run in runs] == [True, False, True, False]
    assert not any(run["gap"] for run in runs)
    moment, zxid = acknowledged.time, int(runs[1]["last_zxid"], 16)
    assert restored_tree(sandbox, directory, "--time", moment) == writer.tree(lambda write: write.time <= moment)
    assert restored_tree(sandbox, directory, "--zxid", hex(zxid)) == writer.tree(lambda write: write.zxid <= zxid)
    assert f"zxid {acknowledged.zxid:#x} setData {acknowledged.path}" in succeeds(sandbox, "history", directory)


def test_log_that_the_first_member_lacks_comes_from_another(sandbox, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=ENSEMBLE_SETTINGS | KEEPS_LOG)
    directory, replaced, leader = sandbox.path / "backup", ensemble.followers()[0], ensemble.leader()
    back_up(replaced, directory)
    session = leader.session(SESSION_MS)
    session.create("/precious", b"data")
    zxid = session.get("/precious")[1].czxid
    session.delete("/precious")
    replaced.kill()
    replaced.wipe()
    replaced.start().wait_log("the leader sends SNAP")
    ensemble.wait_serving()
    ferrokeeper("backup", "--server", f"{replaced.connect_string},{leader.connect_string}", directory, *AS_SUPER_USER)
    assert restored_tree(sandbox, directory, "--zxid", hex(zxid)) == {"/precious": b"data"}
    assert not back_up(replaced, directory)["gap"]


def test_survivor_continues_the_backup_although_an_emptied_member_comes_first(sandbox, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 2, settings=ENSEMBLE_SETTINGS | KEEPS_LOG)
    directory, (emptied, survivor) = sandbox.path / "backup", ensemble
    back_up(emptied, directory)
    session = survivor.session(SESSION_MS)
    session.create("/precious", b"data")
    zxid = session.get("/precious")[1].czxid
    session.delete("/precious")
    ensemble.kill()
    emptied.wipe()
    sandbox.run([FERROKEEPER, "ensemble", "recover", survivor.config, "--yes"])
    ensemble.start()
    sandbox.run([FERROKEEPER, "backup", "--server", ensemble.connect_string, directory, "--rotate", *AS_SUPER_USER])
    assert restored_tree(sandbox, directory, "--zxid", hex(zxid)) == {"/precious": b"data"}


def test_snapshot_and_log_of_several_chunks(sandbox, server):
    directory, connection, tree = sandbox.path / "backup", server.connect(SESSION_MS), {}
    for run in range(2):
        for number in range(4):
            path = f"/{run}-{number}"
            tree[path] = os.urandom(700_000)
            connection.create(path, tree[path])
        ferrokeeper("backup", directory, *AS_SUPER_USER, env=os.environ | {"FERROKEEPER_SERVER": server.connect_string})
    assert len(list(directory.glob("version-2/snapshot.*"))) == 1
    assert restored_tree(sandbox, directory) == tree


def test_uncommitted_transactions_are_not_sent(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=ENSEMBLE_SETTINGS | {"syncLimit": 300})
    leader = ensemble.leader()
    reader, writer = calls.superuser(leader.port), leader.connect(SESSION_MS)
    writer.create("/a", b"committed")
    leader.wait_logged()
    for follower in ensemble.followers():
        follower.pause()
    writer.send(SET, set_body("/a", b"only proposed", -1))
    eventually("the proposal in the leader's log", lambda: leader.on_disk(b"only proposed"))
    log = request(reader, LOG, 0, 2**63 - 1).blob()
    assert b"committed" in log and b"only proposed" not in log


def test_another_servers_backup_is_refused(sandbox, server, start_server):
    back_up(server, sandbox.path / "backup")
    other = start_server(WITH_SUPER_USER, "ferrokeeper")
    connection = other.connect(SESSION_MS)
    for number in range(10):
        connection.create(f"/{number}")
    assert "does not match this server" in refusal(sandbox, other)


def test_rotate_keeps_each_history(sandbox, start_server):
    for path in ("/a", "/b", "/c"):
        server = start_server(WITH_SUPER_USER | KEEPS_LOG, "ferrokeeper")
        command = [FERROKEEPER, "backup", "--server", server.connect_string, "backup", "--rotate", *AS_SUPER_USER]
        assert ("may have lost its data" in sandbox.run(command).stderr) == (path != "/a")
        server.connect(SESSION_MS).create(path, b"")
        assert json.loads(sandbox.run([*command, "--output", "json"]).stdout)["snapshot"] is None
    trees = {each.name: list(restored_tree(sandbox, each)) for each in list(sandbox.path.glob("backup*"))}
    assert trees == {"backup.1": ["/a"], "backup.2": ["/b"], "backup": ["/c"]}


def test_changed_history_is_reported_until_it_is_cleared(sandbox, server, start_server):
    directory = sandbox.path / "backup"
    assert not back_up(server, directory)["history_changed"]
    other = start_server(WITH_SUPER_USER, "ferrokeeper")
    assert "may have lost its data" in refusal(sandbox, other)
    assert back_up_with_warning(sandbox, other, directory, "HISTORY_CHANGED", "--rotate")["history_changed"]

    # A job that deletes old files finds the marker new.
    marker = sandbox.path / "backup.1/HISTORY_CHANGED"
    os.utime(marker, (0, 0))
    assert back_up_with_warning(sandbox, other, directory, "HISTORY_CHANGED")["history_changed"]
    assert marker.stat().st_mtime > 0
    marker.unlink()
    assert not back_up(other, directory)["history_changed"]


def test_older_snapshot_stands_in_for_a_damaged_one(sandbox, server):
    directory = sandbox.path / "backup"
    back_up(server, directory)
    server.connect(SESSION_MS).create("/a", b"1")
    zxid = back_up(server, directory, "--full")["snapshot"]["zxid"]
    newest = directory / f"version-2/snapshot.{zxid.removeprefix('0x')}"
    newest.write_bytes(bytes(newest.stat().st_size))
    assert newest.name in fails(sandbox, "restore", directory, "--verify")
    assert restored_tree(sandbox, directory) == {"/a": b"1"}


def test_json_has_the_restorable_range(sandbox, server):
    directory = sandbox.path / "backup"
    first = back_up(server, directory)
    server.connect(SESSION_MS).create("/a", b"1")
    second = back_up(server, directory)
    [span] = second["restorable"]
    assert (span["first_zxid"], span["last_zxid"]) == (first["snapshot"]["zxid"], second["last_zxid"])
    assert restored_tree(sandbox, directory, "--time", span["since_unix_ms"]) == {}
    assert restored_tree(sandbox, directory, "--time", span["until_unix_ms"]) == {"/a": b"1"}

    next(directory.glob("version-2/snapshot.*")).unlink()
    repaired = back_up_with_warning(sandbox, server, directory, "can no longer restore any zxid")
    assert [span["first_zxid"] for span in repaired["restorable"]] == [repaired["snapshot"]["zxid"]]


def test_another_ensemble_is_refused_without_a_common_log(sandbox, server, start_server):
    back_up(server, sandbox.path / "backup")
    # A restored server has no log before the snapshot.
    busy, other = start_server(SETTINGS, "ferrokeeper"), start_server(WITH_SUPER_USER, "ferrokeeper", start=False)
    connection = busy.connect(SESSION_MS)
    for number in range(30):
        connection.create(f"/{number}")
    busy.stop()
    other.configure()
    ferrokeeper("backup", busy.config, sandbox.path / "busy")
    ferrokeeper("restore", sandbox.path / "busy", other.config)
    assert "the backup is of ensemble" in refusal(sandbox, other.start())


def test_backup_needs_the_super_user(sandbox, server):
    """The root is open, and no znode is protected."""
    command = ("backup", "--server", server.connect_string, "backup")
    assert "--auth digest:super:PASSWORD" in fails(sandbox, *command)
    wrong = fails(sandbox, *command, "--auth", "digest:super:wrong")
    assert "the given credentials are not the super user's" in wrong and "--auth" not in wrong


def test_stranger_cannot_read_a_deleted_secret_from_the_log(server):
    """Neither the tree after a restart nor the requested part of the log shows that there was an ACL."""
    owner = calls.superuser(server.port)
    owner.do("create", calls.create("/secret", calls.NOBODY))
    assert owner.call(SET, set_body("/secret", b"hush", -1))[0] == 0
    zxid = owner.last_zxid
    assert owner.call(DELETE, calls.versioned("/secret"))[0] == 0
    server.stop()
    stranger = server.start().connect(SESSION_MS)
    _, reply = stranger.call(ADMIN, struct.pack(">iiqq", BACKUP, LOG, zxid - 1, zxid))
    assert b"hush" not in reply.data
    assert b"hush" in request(calls.superuser(server.port), LOG, zxid - 1, zxid).blob()


def test_snapshot_ends_with_its_connection(sandbox, server):
    first, second = calls.superuser(server.port), calls.superuser(server.port)
    is_pending = lambda connection: request(connection, SNAPSHOT, 0).take("?")
    eventually("the first snapshot", lambda: not is_pending(first))
    assert is_pending(second)
    assert len(snapshot_files(server)) == 1
    first.drop()
    eventually("the second snapshot", lambda: not is_pending(second))
    second.drop()
    eventually("the file to be closed", lambda: not snapshot_files(server))


def test_disabled_snapshots_disable_remote_backups(sandbox, start_server):
    server = start_server(WITH_SUPER_USER | {"admin.snapshot.enabled": "false"}, "ferrokeeper")
    assert "admin.snapshot.enabled is false" in refusal(sandbox, server)


@pytest.mark.java
def test_java_server_is_explained_and_passed_over(sandbox, server, start_server):
    java = start_server(SETTINGS, "java")
    assert "ferrokeeper tree dump" in refusal(sandbox, java)
    both = f"{java.connect_string},{server.connect_string}"
    assert "a snapshot of" in ferrokeeper("backup", "--server", both, sandbox.path / "backup", *AS_SUPER_USER)


def test_keep_deletes_only_what_is_older_than_the_period(sandbox, server):
    directory, connection = sandbox.path / "backup", server.connect(SESSION_MS)
    connection.create("/a", b"old")
    back_up(server, directory)
    (oldest,) = directory.glob("version-2/snapshot.*")
    connection.call(SET, set_body("/a", b"new", -1))
    run = back_up(server, directory, "--keep", "1d")
    assert (run["snapshot"], run["deleted_files"]) == (None, 0)

    def expired():
        time.sleep(0.5)
        return back_up(server, directory, "--keep", "1s")["deleted_files"]

    eventually("a new snapshot to replace the oldest", expired)
    assert not oldest.exists()
    assert "verified: the checksums" in ferrokeeper("restore", directory, "--verify")
    assert restored_tree(sandbox, directory) == {"/a": b"new"}


def test_keep_applies_to_local_backups(sandbox, server):
    directory = sandbox.path / "backup"
    for path in ("/a", "/b"):
        server.connect().create(path)
        server.stop()
        ferrokeeper("backup", server.config, directory, "--full")
        server.start()
    time.sleep(1.1)
    assert "\ndeleted: " in ferrokeeper("backup", server.config, directory, "--keep", "1s")
    assert restored_tree(sandbox, directory) == {"/a": b"", "/b": b""}


@pytest.mark.parametrize("arguments", ["zoo.cfg", "zoo.cfg backup --server zk1:2181", "backup --keep 7"])
def test_wrong_arguments(sandbox, arguments):
    (sandbox.path / "zoo.cfg").write_text("dataDir=data\nclientPort=2181\n")
    assert sandbox.run([FERROKEEPER, "backup", *arguments.split()], check=False).returncode == 2
    assert not (sandbox.path / "backup").exists()
