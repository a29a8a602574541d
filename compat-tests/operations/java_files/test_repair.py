"""`version-2` and the state in RocksDB repair each other, and `recover` handles what needs a decision. No JVM runs."""

import datetime
import shutil
import socket
import time

import pytest

from harness.project import FERROKEEPER
from harness.server import ferrokeeper
from harness.waiting import eventually
from operations.java_files.files import (
    REBUILT,
    checksums,
    create,
    has_snapshot_after,
    logs,
    put_back,
    quarantined,
    refusal,
    served,
    snapshots,
    take_snapshot,
)

RECOVER = "`ferrokeeper recover zoo.cfg`"


@pytest.fixture
def server(sandbox):
    """A stopped server, whose state and log both have /saved."""
    server = sandbox.server({}, "ferrokeeper")
    create(server, "saved")
    assert server.stop() == 0
    return server


def start_and_write_two_logs(server):
    """Creates /older and /newer in two log files that no snapshot covers. Returns the zxid of the last create."""
    server.settings["txnLogSizeLimitInKb"] = 4
    server.configure()
    create(server.start().wait_first_snapshot(), "older")
    connection = server.connect()
    connection.create("/older/filler", bytes(4096))
    connection.close()
    zxid = create(server, "newer")
    assert [log.name for log in logs(server)] == ["log.1", "log.4", "log.9"]
    return zxid


def delete(server, pattern):
    paths = list(server.data.glob(pattern))
    assert paths
    for path in paths:
        # At one stroke, because a running server would refill a directory.
        path.rename(server.directory / f"deleted-{server.runs}-{path.name}")


def overwrite(server, pattern):
    paths = list(server.data.glob(pattern))
    assert paths
    for path in paths:
        path.write_bytes(b"\xa5" * path.stat().st_size)


def corrupt_entry(server, name):
    """Changes a byte of the transaction that has created the znode."""
    [log] = [log for log in logs(server) if name.encode() in log.read_bytes()]
    with open(log, "r+b") as file:
        file.seek(file.read().index(name.encode()))
        file.write(b"?")


def served_from_version_2(server):
    """What the stopped server serves without its state."""
    shutil.rmtree(server.data / "ferrokeeper")
    return served(server.start())


# -- the state --


@pytest.mark.parametrize(
    ("harm", "pattern"),
    [
        pytest.param(delete, "ferrokeeper", marks=pytest.mark.standard),
        (delete, "ferrokeeper/state/db/CURRENT"),
        (delete, "ferrokeeper/state/db/*.sst"),
        (overwrite, "ferrokeeper/state/db/*.sst"),
        (overwrite, "ferrokeeper/state/db/MANIFEST-*"),
    ],
)
def test_state_is_rebuilt(server, harm, pattern):
    create(server.start().wait_first_snapshot(), "logged")
    server.kill()
    harm(server, pattern)
    assert served(server.start()) == {"saved", "logged"}
    assert REBUILT in server.log()
    assert server.stop() == 0
    assert served(server.start()) == {"saved", "logged"}
    assert REBUILT not in server.log()


@pytest.mark.parametrize(
    "names",
    [(), pytest.param(("alien",), marks=pytest.mark.standard), ("alien", "other")],
    ids=["earlier-zxid", "same-zxid", "later-zxid"],
)
def test_state_of_another_server_is_never_served(sandbox, server, names):
    other = sandbox.server({}, "ferrokeeper")
    if names:
        create(other, *names)
    else:
        other.connect().create("/alien", b"alien")
    assert other.stop() == 0
    put_back(other.data / "ferrokeeper/state", server.data / "ferrokeeper/state")
    assert served(server.start()) == {"saved"}
    assert REBUILT in server.log()


# -- version-2 --


@pytest.mark.parametrize(
    "pattern",
    [
        pytest.param("version-2", marks=pytest.mark.standard),
        "version-2/snapshot.*",
        "version-2/log.4",
        "version-2/log.*",
        "*",
    ],
)
def test_files_that_vanish_are_written_again(server, pattern):
    zxid = start_and_write_two_logs(server)
    delete(server, pattern)
    create(server, "meanwhile")
    server.wait_alarm("files_lost")
    eventually("a new snapshot", lambda: has_snapshot_after(server, zxid))
    create(server, "later")
    server.kill()
    names = {"saved", "older", "newer", "meanwhile", "later"}
    assert served(server.start()) == names
    server.kill()
    assert served_from_version_2(server) == names


def test_files_that_vanish_just_before_a_stop_are_written_again(server):
    create(server.start().wait_first_snapshot(), "logged")
    delete(server, "version-2")
    assert server.stop() == 0
    assert served_from_version_2(server) == {"saved", "logged"}


@pytest.mark.parametrize(
    ("harm", "what"), [(corrupt_entry, "older"), (delete, "version-2/snapshot.*"), (overwrite, "version-2/snapshot.*")]
)
def test_state_repairs_older_files(server, harm, what):
    zxid = start_and_write_two_logs(server)
    server.stop()
    harm(server, what)
    server.start().wait_alarm("files_lost")
    eventually("a new snapshot", lambda: has_snapshot_after(server, zxid))
    server.kill()
    assert served_from_version_2(server) == {"saved", "older", "newer"}


def test_deleting_version_2_resets_a_member(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3)
    member = ensemble.followers()[0]
    # Twice, because other repairs are limited to one in an hour.
    for names in (["first"], ["first", "second"]):
        create(member, names[-1])
        member.stop()
        delete(member, "version-2")
        assert served(member.start()) == set(names)
        assert "the leader sends SNAP" in member.log()
        assert snapshots(member)


@pytest.mark.standard
def test_deleteall_is_undone_while_the_server_runs(sandbox):
    server = sandbox.server({}, "ferrokeeper", admin=True)
    create(server, "app", "app/old")
    take_snapshot(server)
    zxid = create(server, "app/new")
    second = int(time.time()) + 1
    eventually("the next second", lambda: time.time() > second + 0.002)
    when = datetime.datetime.fromtimestamp(second, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    for option, point in (("--time", when), ("--zxid", hex(zxid))):
        ferrokeeper("cli", "-server", server.connect_string, "--quiet", "deleteall", "/app")
        assert "app" not in served(server)
        create(server, f"unrelated{option}")
        take_snapshot(server)
        dump = sandbox.run([FERROKEEPER, "tree", "dump", "/app", "--from", server.config, option, point]).stdout
        sandbox.run([FERROKEEPER, "tree", "load", server.write("app.jsonl", dump), "--server", server.connect_string])
        connection = server.connect()
        assert [connection.read(f"/app/{name}")[0] for name in connection.children("/app")] == [b"app/new", b"app/old"]
        connection.close()
    assert served(server) == {"app", "unrelated--time", "unrelated--zxid"}


@pytest.mark.parametrize(("interval", "is_purged"), [({}, False), ({"autopurge.purgeInterval": "1ms"}, True)])
def test_requested_snapshots_purge_only_with_an_interval(sandbox, interval, is_purged):
    server = sandbox.server(interval, "ferrokeeper", admin=True)
    create(server, "first")
    take_snapshot(server)
    oldest = snapshots(server)[0]
    # A purge spares the last 500 transactions.
    create(server, *(f"n{number}" for number in range(500)))
    # The purge after one snapshot has ended when the next snapshot is written.
    for number in range(4):
        create(server, f"later{number}")
        take_snapshot(server)
    assert oldest.exists() != is_purged


# -- recover --


@pytest.fixture
def recover(sandbox, server):
    return lambda *arguments, **options: sandbox.run([FERROKEEPER, "recover", server.config, *arguments], **options)


@pytest.mark.extended
def test_recover_leaves_intact_files_and_running_servers_alone(server, recover):
    files = checksums(server.data)
    assert "intact" in recover("--yes").stdout
    assert checksums(server.data) == files
    server.start()
    assert recover("--empty", "--yes", check=False).returncode != 0
    assert quarantined(server) == []
    assert served(server) == {"saved"}


def test_recover_empties_nothing_in_a_dry_run_or_while_the_port_is_taken(server, recover):
    """A Java server that has not written yet shows only by its port."""
    files = checksums(server.data / "version-2")
    assert "nothing was changed" in recover("--empty", "--dry-run").stdout
    with socket.create_server(("127.0.0.1", server.port)):
        assert "is in use" in recover("--empty", "--yes", check=False).stderr
    assert checksums(server.data / "version-2") == files


def test_recover_leaves_the_files_of_a_writing_process_alone(server, recover):
    with open(logs(server)[-1], "ab"):
        assert "Stop the Java server" in recover("--empty", "--yes", check=False).stderr
    assert served(server.start()) == {"saved"}


def test_each_emptying_keeps_its_own_copy(server, recover):
    names = ["saved", "second", "third"]
    recover("--empty", "--yes")
    for name in names[1:]:
        create(server.start(), name)
        server.stop()
        recover("--empty", "--yes")
    copies = [log.read_bytes() for log in server.data.glob("ferrokeeper/quarantine/*/version-2/log.*")]
    assert [sum(f"/{name}".encode() in copy for copy in copies) for name in names] == [1, 1, 1]


def test_emptying_keeps_logs_that_are_in_the_wrong_directory(sandbox, server, recover):
    files = checksums(server.data / "version-2")
    server.edit({"dataLogDir": sandbox.directory("logs")})
    recover("--empty", "--yes")
    assert set(files.values()) <= set(checksums(server.data / "ferrokeeper/quarantine").values())
    assert served(server.start()) == set()


def test_recover_leaves_older_files_that_were_put_back_alone(sandbox, server, recover):
    older = shutil.copytree(server.data / "version-2", sandbox.path / "older")
    create(server.start(), "newer")
    server.stop()
    delete(server, "version-2")
    shutil.copytree(older, server.data / "version-2")
    files = checksums(server.data / "version-2")
    assert "put the newer files back" in recover("--yes").stdout
    assert checksums(server.data / "version-2") == files


def test_purge_without_a_snapshot_deletes_no_log(sandbox, server):
    start_and_write_two_logs(server)
    server.stop()
    delete(server, "version-2/snapshot.*")
    before = logs(server)
    sandbox.run([sandbox.stand_in(), "org.apache.zookeeper.server.PurgeTxnLog", server.data, "-n", 3])
    assert logs(server) == before


@pytest.mark.standard
def test_recover_continues_before_a_damaged_entry_once_confirmed(server, recover):
    zxid = create(server.start().wait_first_snapshot(), "readable", "damaged", "beyond") - 2
    server.stop()
    delete(server, "ferrokeeper/state")
    corrupt_entry(server, "damaged")
    files = checksums(server.data / "version-2")
    assert RECOVER in refusal(server)

    preview = recover("--dry-run")
    assert f"zxid {zxid:#x}" in preview.stdout + preview.stderr
    assert recover(input="no\n", check=False).returncode != 0
    assert checksums(server.data / "version-2") == files

    recover(input="yes\n")
    assert served(server.start()) == {"saved", "readable"}
    assert server.zxid() > zxid + 100, "clients have seen the lost zxids"
    assert set(files.values()) <= set(checksums(server.data / "ferrokeeper/quarantine/damaged").values())


@pytest.mark.parametrize("pattern", ["version-2", "version-2/log.*"])
def test_recover_continues_from_the_state(server, recover, pattern):
    delete(server, pattern)
    assert RECOVER in refusal(server)
    recover("--yes")
    assert served(server.start()) == {"saved"}
    server.kill()
    assert served_from_version_2(server) == {"saved"}


def test_recover_starts_empty_only_on_request(server, recover):
    create(server.start(), "later")
    server.stop()
    for pattern in ("ferrokeeper/state", "version-2/snapshot.*", "version-2/log.1"):
        delete(server, pattern)
    assert RECOVER in refusal(server)
    done = recover("--yes", check=False)
    assert done.returncode != 0
    assert "--empty" in done.stdout + done.stderr
    recover("--empty", "--yes")
    assert served(server.start()) == set()


def test_recover_takes_back_an_emptied_server(server, recover):
    recover("--empty", "--yes")
    assert quarantined(server) == ["reset"]
    assert served(server.start()) == set()
    server.stop()
    recover("--quarantine", "reset", "--yes")
    assert served(server.start()) == {"saved"}


def test_recover_takes_back_the_restore_of_an_old_copy(sandbox, server, recover):
    copy = shutil.copytree(server.data / "version-2", sandbox.path / "copy")
    create(server.start(), "later")
    server.stop()
    put_back(copy, server.data / "version-2")
    assert served(server.start()) == {"saved"}
    assert "`ferrokeeper recover zoo.cfg --quarantine rolled-back`" in server.wait_alarm("files_lost")
    server.stop()
    recover("--quarantine", "rolled-back", "--yes")
    assert served(server.start()) == {"saved", "later"}


def test_snapshot_that_a_start_has_skipped_is_replaced(sandbox):
    server = sandbox.server({}, "ferrokeeper", admin=True)
    create(server, "saved")
    take_snapshot(server)
    assert server.stop() == 0
    newest = snapshots(server)[-1]
    newest.write_bytes(newest.read_bytes().replace(b"saved", b"?aved"))
    assert "saved" in served_from_version_2(server)
    eventually("the alarm", lambda: "files_lost" in server.alarms())
    eventually("an intact snapshot", lambda: b"saved" in snapshots(server)[-1].read_bytes())
