"""`--before` stops at the last transaction before a zxid, which may belong to an earlier epoch."""

import json

import pytest

from harness.project import FERROKEEPER
from harness.server import ferrokeeper
from operations.backup.backups import SESSION_MS, empty_server, fails, restored_tree, succeeds


@pytest.mark.extended
def test_before_any_transaction(sandbox):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings={"maxSessionTimeout": SESSION_MS})
    member, backup = ensemble[1], sandbox.path / "backup"
    succeeds(sandbox, "backup", member.config, backup)
    session = member.session(SESSION_MS)
    session.create("/first", b"")
    session.create("/second", b"")
    second = session.get("/second")[1].czxid

    ensemble.leader().stop()
    ensemble.wait_serving()
    member.session(SESSION_MS).create("/later", b"")
    member.wait_logged()
    succeeds(sandbox, "backup", member.config, backup)

    lines = ferrokeeper("history", member.config, "--output", "json").splitlines()
    zxids = [int(json.loads(line)["zxid"], 16) for line in lines]
    first_of_epoch = next(zxid for zxid in zxids if zxid >> 32 > second >> 32)
    assert first_of_epoch & 0xFFFFFFFF == 1

    for zxid, paths in ((second, ["/first"]), (first_of_epoch, ["/first", "/second"])):
        assert sorted(restored_tree(sandbox, backup, "--before", hex(zxid))) == paths
        for source in (member.config, backup):
            done = sandbox.run([FERROKEEPER, "tree", "dump", "--from", source, "--before", hex(zxid)])
            assert f"as of zxid {zxids[zxids.index(zxid) - 1]:#x}" in done.stderr

    # A log that lacks the transaction may also lack the writes before that.
    for command in (
        ("tree", "dump", "--from", member.config),
        ("tree", "dump", "--from", backup),
        ("restore", backup, empty_server(sandbox).config),
    ):
        assert "there is no transaction" in fails(sandbox, *command, "--before", hex(first_of_epoch - 2))
        fails(sandbox, *command, "--before", hex(first_of_epoch + (1 << 32)))
