"""What the tests of backups share: a client that records its writes, and the tree that a backup restores."""

import contextlib
import threading
import time
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.server import Server
from harness.session import set_body
from harness.types import Settings, Word, required
from harness.waiting import eventually
from harness.wire import SET

ZNODES = 20
# No session expires during a test.
SESSION_MS = 600_000
SETTINGS: Settings = {"maxSessionTimeout": SESSION_MS}
ENSEMBLE_SETTINGS = SETTINGS | {"tickTime": 2000, "initLimit": 10, "syncLimit": 5}


class Write(NamedTuple):
    zxid: int
    time: int
    path: str
    data: bytes


class Writer:
    """Updates znodes in turn, and records every acknowledged write."""

    def __init__(self, server: Server) -> None:
        self.connection = server.connect(SESSION_MS)
        self.initial_tree = {f"/n{number}": b"0" for number in range(ZNODES)}
        for path, data in self.initial_tree.items():
            self.connection.create(path, data)
        self.initial_zxid = self.connection.last_zxid
        self.writes: list[Write] = []

    @contextlib.contextmanager
    def running(self) -> Generator[None]:
        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            self.task = pool.submit(self.write_until, stop)
            try:
                yield
            finally:
                stop.set()
                self.task.result()

    def write_until(self, stop: threading.Event) -> None:
        while not stop.is_set():
            count = len(self.writes) + 1
            path, data = f"/n{count % ZNODES}", b"%d " % count + b"x" * (count % 500)
            error, reply = self.connection.call(SET, set_body(path, data, -1))
            assert error == 0
            self.writes.append(Write(self.connection.last_zxid, reply.stat().mtime, path, data))

    def write_for(self, seconds: float) -> None:
        """Lets the writer run for this long, and then for 20 more writes."""
        time.sleep(seconds)
        count = len(self.writes) + 20
        eventually("more writes", lambda: len(self.writes) >= count or self.task.done())

    def tree(self, included: Callable[[Write], bool] = lambda write: True) -> dict[str, bytes]:
        """The data of the znodes after the included writes."""
        return self.initial_tree | {write.path: write.data for write in self.writes if included(write)}


def succeeds(sandbox: Sandbox, *arguments: Word) -> str:
    """Runs a subcommand, and returns its standard output."""
    return sandbox.run([FERROKEEPER, *arguments]).stdout


def fails(sandbox: Sandbox, *arguments: Word) -> str:
    """Runs a subcommand that must exit with status 1, and returns its error output."""
    done = sandbox.run([FERROKEEPER, *arguments], check=False)
    assert done.returncode == 1, done
    return done.stderr


def empty_server(sandbox: Sandbox) -> Server:
    """A server that has a zoo.cfg, and has never run."""
    server = sandbox.server(SETTINGS, "ferrokeeper", start=False)
    server.configure()
    return server


def read_tree(server: Server) -> dict[str, bytes | None]:
    connection = server.connect()
    tree = {
        f"/{name}": required(connection.read(f"/{name}"))[0] for name in connection.children("/") if name != "zookeeper"
    }
    connection.close()
    return tree


def restored_tree(sandbox: Sandbox, directory: Path, *options: Word) -> dict[str, bytes | None]:
    server = empty_server(sandbox)
    succeeds(sandbox, "restore", directory, server.config, *options)
    tree = read_tree(server.start())
    server.stop()
    return tree
