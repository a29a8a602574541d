"""`--time` in a history whose timestamps go backwards."""

import re

from ensemble.endurance.members import Clock
from operations.backup.backups import SESSION_MS, SETTINGS, empty_server, fails, restored_tree, succeeds


def test_write_under_a_slow_clock_makes_the_time_ambiguous(sandbox, start_server):
    server, clock = start_server(SETTINGS, "ferrokeeper", start=False), Clock(sandbox.directory("clock"))
    clock.set(0)
    server.env |= clock.env
    session, backup = server.start().session(SESSION_MS), sandbox.path / "backup"
    succeeds(sandbox, "backup", server.config, backup)

    def create(path, offset):
        clock.set(offset)
        session.create(path, b"")
        return session.get(path)[1]

    before, _, slow, last = create("/before", 100), create("/accident", 200), create("/slow", -600), create("/z", 300)
    succeeds(sandbox, "backup", server.config, backup)
    for command in (
        ("tree", "dump", "--from", server.config),
        ("tree", "dump", "--from", backup),
        ("restore", backup, empty_server(sandbox).config),
    ):
        refusal = fails(sandbox, *command, "--time", before.mtime)
        assert re.findall(r"zxid (0x\w+)", refusal) == [hex(before.czxid), hex(slow.czxid)]
        succeeds(sandbox, *command, "--time", last.mtime)
    assert restored_tree(sandbox, backup, "--zxid", hex(before.czxid)) == {"/before": b""}
