"""Treats servers like containers that keep dataDir on a volume, and lose dataLogDir when they are replaced."""

from collections.abc import Sequence

from harness.sandbox import Sandbox
from harness.server import Server

AT_STOP = "-Dzookeeper.snapshot.atStop=true"


def new_log_dir(sandbox: Sandbox, server: Server) -> Server:
    """Gives the stopped server an empty dataLogDir, and returns the server."""
    server.settings["dataLogDir"] = sandbox.directory("datalog")
    server.configure()
    return server


def stopped_server(sandbox: Sandbox, flags: Sequence[str] = (AT_STOP,)) -> Server:
    """A standalone server that has created /first, and has stopped cleanly."""
    server = sandbox.server(kind="ferrokeeper", flags=flags, start=False)
    new_log_dir(sandbox, server).start().connect().create("/first")
    server.stop()
    return server


def assert_refused(server: Server) -> None:
    assert server.spawn().wait_exit() == 1
    assert "files are missing" in server.log() and "ferrokeeper recover" in server.log()


def assert_only_its_log_serves(sandbox: Sandbox, server: Server, path: str) -> None:
    """Checks that a start with a new dataLogDir is refused, and that the present one still has the znode."""
    log_dir = server.settings["dataLogDir"]
    assert_refused(new_log_dir(sandbox, server))
    server.edit({"dataLogDir": log_dir})
    assert server.start().connect().exists(path)
