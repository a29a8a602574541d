"""Helpers for the tests of large sequence counters and versions."""

import json
import struct

from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.server import Server
from harness.types import Json, Word, required
from harness.wire import Connection, Stat, text

RAISE = 9004
COUNTER, DATA_VERSION, ACL_VERSION = range(3)
LARGE = 100_000_000


def raise_number(connection: Connection, path: str, number: int, target: int, stat: Stat | None = None) -> int:
    """Sends a raise on condition of `stat`, by default the current one. Returns the error code."""
    stat = stat or required(connection.exists(path))
    fields = struct.pack(">qiiiq", stat.czxid, stat.version, stat.aversion, number, target)
    return connection.call(RAISE, text(path) + fields)[0]


def numbers(server: Server, path: str) -> list[int]:
    """The counter, the data version and the ACL version."""
    session = server.session()
    session.sync()
    stat = required(session.exists(path))
    session.close()
    return [(stat.cversion + stat.children) % 2**32 // 2, stat.version, stat.aversion]


def dump_with(value: int, *paths: str, **fields: Json) -> str:
    """A dump of znodes whose three numbers have this value."""
    stat = {"numChildren": 0, "cversion": 2 * value, "version": value, "aversion": value}
    znodes = [{"path": path, "data": "data", "stat": stat} | fields for path in paths]
    lines = [{"dump": 1, "top": "/"}, *znodes, {"end": True, "znodes": len(paths)}]
    return "".join(json.dumps(line) + "\n" for line in lines)


def load(sandbox: Sandbox, server: Server, dump: str, *options: Word, status: int = 0) -> str:
    """Returns stderr."""
    command = [FERROKEEPER, "tree", "load", "--server", server.connect_string, *options]
    done = sandbox.run(command, input=dump, check=False)
    assert done.returncode == status, done
    return done.stderr


def assert_raises(sandbox: Sandbox, server: Server, path: str) -> None:
    load(sandbox, server, dump_with(LARGE, path))
    assert numbers(server, path) == [LARGE] * 3


def assert_steps(sandbox: Sandbox, server: Server, path: str) -> None:
    assert f"--max-sequence-gap {LARGE} " in load(sandbox, server, dump_with(LARGE, path), status=1)
    assert not server.connect().exists(path)
    assert "takes 30 steps" in load(sandbox, server, dump_with(10, path))
    assert numbers(server, path) == [10] * 3
