"""Helpers for the tests of large sequence counters and versions."""

import json
import struct

from harness.project import FERROKEEPER
from harness.wire import text

RAISE = 9004
COUNTER, DATA_VERSION, ACL_VERSION = range(3)
LARGE = 100_000_000


def raise_number(connection, path, number, target, stat=None):
    """Sends a raise on condition of `stat`, by default the current one. Returns the error code."""
    stat = stat or connection.exists(path)
    fields = struct.pack(">qiiiq", stat.czxid, stat.version, stat.aversion, number, target)
    return connection.call(RAISE, text(path) + fields)[0]


def numbers(server, path):
    """The counter, the data version and the ACL version."""
    session = server.session()
    session.sync()
    stat = session.exists(path)
    session.close()
    return [(stat.cversion + stat.children) % 2**32 // 2, stat.version, stat.aversion]


def dump_with(value, *paths, **fields):
    """A dump of znodes whose three numbers have this value."""
    stat = {"numChildren": 0, "cversion": 2 * value, "version": value, "aversion": value}
    znodes = [{"path": path, "data": "data", "stat": stat} | fields for path in paths]
    lines = [{"dump": 1, "top": "/"}, *znodes, {"end": True, "znodes": len(paths)}]
    return "".join(json.dumps(line) + "\n" for line in lines)


def load(sandbox, server, dump, *options, status=0):
    """Returns stderr."""
    command = [FERROKEEPER, "tree", "load", "--server", server.connect_string, *options]
    done = sandbox.run(command, input=dump, check=False)
    assert done.returncode == status, done
    return done.stderr


def assert_raises(sandbox, server, path):
    load(sandbox, server, dump_with(LARGE, path))
    assert numbers(server, path) == [LARGE] * 3


def assert_steps(sandbox, server, path):
    assert f"--max-sequence-gap {LARGE} " in load(sandbox, server, dump_with(LARGE, path), status=1)
    assert not server.connect().exists(path)
    assert "takes 30 steps" in load(sandbox, server, dump_with(10, path))
    assert numbers(server, path) == [10] * 3
