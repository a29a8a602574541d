"""`ferrokeeper backup` and `restore`. A client writes during the backups; a restored tree must match its history.

SEED chooses the transactions to restore to.
"""

import contextlib
import random
import re
import shutil
import struct
import time
from pathlib import Path
from typing import NamedTuple

import pytest

from harness.project import SEED
from harness.server import Server
from harness.waiting import eventually
from harness.wire import DELETE, Lost, text
from operations.backup.backups import (
    ENSEMBLE_SETTINGS,
    SESSION_MS,
    SETTINGS,
    Writer,
    empty_server,
    fails,
    read_tree,
    restored_tree,
    succeeds,
)

pytestmark = pytest.mark.xdist_group("backup")


class Backup(NamedTuple):
    directory: Path
    server: Server
    writer: Writer
    outputs: list  # of each run of `backup`
    first_zxid: int  # of the oldest snapshot


@pytest.fixture(scope="module")
def backup(module_sandbox):
    """Six backups under load into one directory, the fifth with --full, and one more after the last write."""
    server = module_sandbox.server(SETTINGS, "ferrokeeper")
    directory, writer, outputs = module_sandbox.path / "backup", Writer(server), []
    with writer.running():
        for number in range(6):
            writer.write_for(0.4)
            outputs.append(succeeds(module_sandbox, "backup", server.config, directory, *["--full"] * (number == 4)))
    succeeds(module_sandbox, "backup", server.config, directory)
    first_zxid = min(int(path.suffix[1:], 16) for path in directory.glob("version-2/snapshot.*"))
    return Backup(directory, server, writer, outputs, first_zxid)


def back_up(sandbox, server, directory):
    """Returns the last zxid in the backup."""
    return int(re.search(r"up to zxid (0x[0-9a-f]+)", succeeds(sandbox, "backup", server.config, directory))[1], 16)


def stopped_server(sandbox, path, data):
    """A server that was stopped after one znode was created."""
    server = sandbox.server(SETTINGS, "ferrokeeper")
    server.connect().create(path, data)
    server.stop()
    return server


# -- a standalone server --


def test_restore_everything(sandbox, backup):
    assert restored_tree(sandbox, backup.directory) == backup.writer.tree()


@pytest.mark.seeded
def test_restore_to_a_zxid(sandbox, backup, subtests):
    writer, rng = backup.writer, random.Random(SEED)
    assert len(writer.writes) > 100
    first, last = max(backup.first_zxid, writer.initial_zxid), writer.writes[-1].zxid
    zxids = {"first": first, "last": last} | {f"random {number}": rng.randint(first, last) for number in range(4)}
    for name, zxid in zxids.items():
        with subtests.test(name):
            tree = restored_tree(sandbox, backup.directory, "--zxid", hex(zxid))
            assert tree == writer.tree(lambda write: write.zxid <= zxid)


def test_restore_to_a_time(sandbox, backup):
    writes = [write for write in backup.writer.writes if write.zxid >= backup.first_zxid]
    moment = writes[len(writes) * 9 // 10].time
    tree = restored_tree(sandbox, backup.directory, "--time", moment)
    assert tree == backup.writer.tree(lambda write: write.time <= moment)


def test_later_backups_are_incremental(sandbox, backup):
    wrote_snapshot = ["a snapshot of" in output for output in backup.outputs]
    assert (wrote_snapshot[0], wrote_snapshot[1], wrote_snapshot[4]) == (True, False, True)
    succeeds(sandbox, "backup", backup.server.config, backup.directory)
    assert "backed up: a log of 0 transactions" in succeeds(sandbox, "backup", backup.server.config, backup.directory)


@pytest.mark.java
def test_java_starts_from_a_backup(start_server, backup):
    server = start_server(SETTINGS, "java", start=False)
    shutil.copytree(backup.directory, server.data)
    assert read_tree(server.start()) == backup.writer.tree()


def test_verify(sandbox, backup):
    assert "verified: the checksums" in succeeds(sandbox, "restore", backup.directory, "--verify")


def flip_a_bit(file):
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 4
    file.write_bytes(content)


@pytest.mark.parametrize("pattern", ["version-2/snapshot.*", "version-2/log.*", "MANIFEST"])
def test_corruption_is_detected_before_anything_is_restored(sandbox, backup, pattern):
    copy = shutil.copytree(backup.directory, sandbox.path / "corrupt")
    # An older snapshot would stand in for the newest one.
    files = sorted(copy.glob(pattern)) if "snapshot" in pattern else [max(copy.glob(pattern))]
    for file in files:
        flip_a_bit(file)
    assert files[-1].name in fails(sandbox, "restore", copy, "--verify")
    server = empty_server(sandbox)
    fails(sandbox, "restore", copy, server.config)
    assert read_tree(server.start()) == {}


def test_restore_does_not_overwrite_data(sandbox, backup):
    assert "help restore-subtree" in fails(sandbox, "restore", backup.directory, backup.server.config)
    assert "is a file" in fails(sandbox, "restore", backup.server.config, "--verify")
    server = stopped_server(sandbox, "/mine", b"")
    assert "already holds this server's data" in fails(sandbox, "restore", backup.directory, server.config)
    assert read_tree(server.start()) == {"/mine": b""}


def test_backup_refuses_the_directory_of_another_server(sandbox, backup):
    server = sandbox.server(SETTINGS, "ferrokeeper")
    connection = server.connect(SESSION_MS)
    while connection.last_zxid < backup.writer.writes[-1].zxid + 10:
        connection.create("/other")
        connection.call(DELETE, text("/other") + struct.pack(">i", -1))
    assert "does not match this server" in fails(sandbox, "backup", server.config, backup.directory)


def test_restore_refuses_a_zxid_after_the_backup(sandbox, backup):
    config, zxid = empty_server(sandbox).config, backup.writer.writes[-1].zxid + 10_000
    assert "is not in the backup" in fails(sandbox, "restore", backup.directory, config, "--zxid", hex(zxid))


def test_backup_of_a_stopped_server(sandbox):
    directory = sandbox.path / "backup"
    succeeds(sandbox, "backup", stopped_server(sandbox, "/here", b"1").config, directory)
    assert restored_tree(sandbox, directory) == {"/here": b"1"}
    # A clean shutdown flushes the tree, so the backup has no earlier state.
    config = empty_server(sandbox).config
    assert "is not in the backup" in fails(sandbox, "restore", directory, config, "--zxid", "0x0")


# -- an ensemble --


@pytest.fixture
def ensemble(start_ensemble):
    return start_ensemble(["ferrokeeper"] * 3, settings=ENSEMBLE_SETTINGS)


@pytest.mark.extended
def test_backups_of_members_under_load(sandbox, ensemble):
    writer, last_zxids = Writer(ensemble[1]), {}
    with writer.running():
        for _ in range(4):
            writer.write_for(0.5)
            for member in (ensemble[2], ensemble[3]):
                directory = sandbox.path / f"backup{member.sid}"
                last_zxids[directory] = back_up(sandbox, member, directory)
    ensemble.kill()
    for directory, zxid in last_zxids.items():
        assert zxid > writer.initial_zxid
        assert restored_tree(sandbox, directory) == writer.tree(lambda write: write.zxid <= zxid)


@pytest.mark.extended
def test_restored_member_does_not_replace_newer_data(sandbox, ensemble):
    """All members are restored. Two acknowledge a write, and then the third starts."""
    directory = sandbox.path / "backup"
    before = ensemble[1].connect(SESSION_MS)
    before.create("/before")
    before.create("/lock", flags=1)
    # A member's backup has only the transactions that the member knows to be committed.
    eventually("a backup with the last write", lambda: back_up(sandbox, ensemble[1], directory) >= before.last_zxid)
    for member in ensemble:
        member.stop()
    for member in ensemble:
        member.wipe()
        succeeds(sandbox, "restore", directory, member.config)
        time.sleep(1.1)  # The epoch after a restore grows with the clock: the third member gets the highest.

    ensemble.wait_serving(ensemble[1].spawn(), ensemble[2].spawn())
    after = ensemble[1].connect(SESSION_MS)
    after.create("/after")
    assert after.last_zxid >> 32 > (before.last_zxid >> 32) + 1000, "clients that saw later zxids must be accepted"

    ensemble.wait_serving(ensemble[3].spawn())
    for member in ensemble:

        def children_without_lock():
            with contextlib.suppress(Lost):  # The leader may step down when the third member joins.
                children = member.connect().children("/")
                return "lock" not in children and children

        children = eventually(f"{member} to delete the ephemeral", children_without_lock, interval=0.1)
        assert {"before", "after"} <= set(children)
