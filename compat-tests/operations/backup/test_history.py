"""`ferrokeeper history`: who changed what, from a server's transaction log or from a backup."""

import json
import re
from pathlib import Path
from typing import NamedTuple

import pytest

from harness.project import FERROKEEPER
from harness.server import Server, ferrokeeper
from harness.session import set_body
from harness.wire import SET

pytestmark = pytest.mark.xdist_group("backup-log")


class History(NamedTuple):
    server: Server
    sessions: list  # two ids, as `history` prints them
    first_zxid: int
    backup: Path  # begun before the writes


@pytest.fixture(scope="module")
def history(module_sandbox):
    server = module_sandbox.server({"maxSessionTimeout": 600_000}, "ferrokeeper")
    one, other = server.connect(600_000), server.connect(600_000)
    backup = module_sandbox.path / "backup"
    ferrokeeper("backup", server.config, backup)
    one.create("/a", b"secret")
    first_zxid = one.last_zxid
    other.create("/a/b")
    other.create("/ab")
    one.call(SET, set_body("/a", b"hidden", -1))
    one.call(SET, set_body("/a", b"hidden", 77))
    return History(server, [hex(each.session.id % (1 << 64)) for each in (one, other)], first_zxid, backup)


def log(sandbox, source, *options):
    return sandbox.run([FERROKEEPER, "history", source, *options]).stdout


def test_filters(sandbox, history):
    def entries(*options):
        lines = log(sandbox, history.server.config, "--output", "json", *options).splitlines()
        return [(entry["op"], entry["path"], entry["session"]) for entry in map(json.loads, lines)]

    one, other = history.sessions
    assert entries("--path", "/a") == [("create", "/a", one), ("setData", "/a", one)]
    assert entries("--below", "/a") == [("create", "/a", one), ("create", "/a/b", other), ("setData", "/a", one)]
    assert entries("--session", other, "--below", "/") == [("create", "/a/b", other), ("create", "/ab", other)]
    assert entries("--zxid", hex(history.first_zxid)) == [("create", "/a", one)]
    assert entries("--since", "1h ago", "--path", "/ab") == [("create", "/ab", other)]
    assert entries("--until", "1h ago") == []


def test_text_output_omits_the_data(sandbox, history):
    output = log(sandbox, history.server.config)
    assert "setData /a (version 1, 6 bytes)" in output
    assert "error (BAD_VERSION)" in output
    assert "secret" not in output and "hidden" not in output


def test_reads_a_backup(sandbox, history):
    ferrokeeper("backup", history.server.config, history.backup)
    assert log(sandbox, history.backup, "--path", "/ab").count("\n") == 1


def test_names_the_client_address_and_user(sandbox):
    server = sandbox.server(kind="ferrokeeper")
    commands = "addauth digest bob:secret\ncreate /by-bob\n"
    sandbox.run([FERROKEEPER, "cli", "-server", server.connect_string], input=commands)
    server.stop()
    output = log(sandbox, server.config, "--path", "/by-bob")
    assert re.search(r" create /by-bob \(.*\) by 127\.0\.0\.1:\d+ \(digest:bob\)\n$", output)
    assert json.loads(log(sandbox, server.config, "--path", "/by-bob", "--output", "json"))["users"] == "digest:bob"


@pytest.mark.parametrize("source", ["server", "backup"])
def test_warns_if_the_newest_log_is_deleted(sandbox, source):
    server, backup = sandbox.server(kind="ferrokeeper", start=False), sandbox.path / "backup"
    for path in ("/first", "/second", "/third"):
        server.start().connect().create(path)
        ferrokeeper("backup", server.config, backup)
        server.stop()
    named, directory = (backup, backup) if source == "backup" else (server.config, server.data)
    run = lambda: sandbox.run([FERROKEEPER, "history", named])
    assert "warning" not in run().stderr

    next(file for file in directory.glob("version-2/log.*") if b"/third" in file.read_bytes()).unlink()
    done = run()
    assert "/second" in done.stdout and "/third" not in done.stdout
    assert "warning: the log ends at zxid" in done.stderr and "had reached zxid" in done.stderr
