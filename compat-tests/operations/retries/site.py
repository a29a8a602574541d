"""Servers with their backups and quarantines, and the earlier trees that an operator can get back from those."""

import contextlib
import json
import os
import random
import shutil
import signal
import struct
import subprocess
import time
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from harness.ensemble import SETTINGS
from harness.java_files import write_java_files, znode
from harness.preload import preload_library
from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.server import SUPER_PASSWORD, Server
from harness.session import set_body
from harness.types import Completed, Word, required
from harness.wire import SET
from operations.service_user import AS_USER, give

TOP = "/app"
# A purge keeps 500 transactions, which the clients never write. Stepping this counter would write several times as
# many, because the long name leaves room for few steps in each.
QUEUE, COUNTER = f"{TOP}/{'q' * 4000}", 30_000
SNAP_COUNT = 100

# The directory, name, inode, size and modification time of each file.
type Fingerprint = frozenset[tuple[str, str, int, int, int]]


class Moment(NamedTuple):
    zxid: str
    time: str
    tree: dict[str, str]


class Source(NamedTuple):
    options: tuple[Word, ...]  # for `tree dump`
    files: Fingerprint | None  # None for a server's own files


class Interrupted(Exception):
    """The test has killed a command."""


def tree_of(dump: Completed) -> dict[str, str] | None:
    lines = [json.loads(line) for line in dump.stdout.splitlines()]
    return {line["path"]: line["data"] for line in lines if "path" in line} if dump.returncode == 0 else None


def fingerprint(directories: Iterable[Path]) -> Fingerprint:
    """A value that changes with any file below these directories, but not when they are renamed."""
    files = set()
    for top in map(str, directories):
        for parent, _, names in os.walk(top):
            for name in names:
                stat = os.stat(f"{parent}/{name}")
                files.add((parent.removeprefix(top), name, stat.st_ino, stat.st_size, stat.st_mtime_ns))
    return frozenset(files)


class Site:
    def __init__(self, sandbox: Sandbox, seed: str) -> None:
        self.sandbox, self.random = sandbox, random.Random(seed)
        self.backup, self.clock = sandbox.path / "backup", sandbox.path / "clock"
        self.clock.write_bytes(bytes(4))
        self.has_had_slow_clock = False
        # The moments that can be recovered, and the options that found each last.
        self.moments: list[Moment] = []
        self.found_in: dict[str, tuple[Word, ...]] = {}
        # The results of `has` by fingerprint, because the dumps take most of a sequence's time.
        self.known: dict[tuple[Fingerprint | None, str], bool] = {}
        # The moments since the last backup, or None if the ensemble has got another history since.
        self.not_backed_up: list[Moment] | None = None
        self.downloads: list[tuple[bytes, dict[str, str]]] = []  # snapshots from the AdminServer, with their trees

        sandbox.path.chmod(0o755)
        options: dict[str, Any] = {
            "settings": SETTINGS | {"snapCount": SNAP_COUNT, "reconfigEnabled": self.random.choice(["true", "false"])},
            "env": {"LD_PRELOAD": shutil.copy(preload_library("clock"), sandbox.path), "FAULT_CLOCK": str(self.clock)},
            "start": False,
        }
        self.ensemble = sandbox.ensemble(["ferrokeeper"] * 3, **options) if self.chance(0.5) else None
        self.servers = list(self.ensemble or [sandbox.server(kind="ferrokeeper", admin=True, **options)])
        # The members that `--voters` has left out. They stay stopped, and keep their files.
        self.removed: list[Server] = []
        self.has_service_user = self.chance(0.7)
        for server in self.servers:
            znodes = [znode(TOP, cversion=1), znode(QUEUE, cversion=COUNTER)]
            write_java_files(server.data, 5, znodes, [(SET, set_body(TOP, b"first", 1))])
            if self.chance(0.3):
                server.settings["dataLogDir"] = server.directory / "log"
                os.renames(server.data / "version-2/log.6", server.directory / "log/version-2/log.6")
            server.configure()
            if self.has_service_user:
                give(server.directory)
                server.command = [*AS_USER, *server.command()].copy
        self.start()

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def start(self) -> None:
        for server in self.servers:
            if not server.running():
                server.spawn()
        for server in self.servers:
            server.wait_serving()

    def settle(self) -> None:
        """Waits until each member's files have all writes."""
        if self.ensemble:
            self.ensemble.wait_equal_zxid()

    def stop(self) -> None:
        self.settle()
        for server in self.servers:
            server.kill() if self.ensemble or self.chance(0.5) else server.stop()

    def replace_disk(self, member: Server) -> None:
        member.wipe()
        shutil.rmtree(member.directory / "log", ignore_errors=True)
        if self.has_service_user:
            give(member.data)
        self.moments = [moment for moment in self.moments if self.is_recoverable(moment, self.sources())]

    def shift_clock(self, seconds: int) -> None:
        with open(self.clock, "r+b") as file:
            file.write(struct.pack("=i", seconds))

    def run(self, *arguments: Word, kill_at: str | None = None, check: bool = True, **options: Any) -> Completed:
        """Runs one of our commands as root, under a strict umask.

        `kill_at` names system calls, at one of which the command is killed, if it gets there.
        """
        servers = ",".join(server.connect_string for server in self.servers)
        variables = {"FERROKEEPER_SERVER": servers, "FERROKEEPER_AUTH": f"digest:{SUPER_PASSWORD}"}
        tracer = self.killer(kill_at) if kill_at else []
        done = self.sandbox.run([*tracer, FERROKEEPER, *arguments], env=variables, check=False, umask=0o027, **options)
        if kill_at and done.returncode == -signal.SIGKILL:
            raise Interrupted(arguments[0])
        assert done.returncode == 0 or not check, f"{arguments}: {done.stdout}{done.stderr}"
        return done

    def killer(self, calls: str) -> list[str]:
        number = 1 + int(self.random.expovariate(1 / 4))
        return ["strace", "-f", "--output=/dev/null", f"--trace={calls}", f"--inject={calls}:signal=KILL:when={number}"]

    def attach_killer(self, server: Server, calls: str) -> None:
        tracer = self.sandbox.spawn([*self.killer(calls), f"--attach={server.pid}"], stderr=subprocess.PIPE)
        assert b"attached" in required(tracer.stderr).readline()

    def dump(self, *options: Word) -> Completed:
        return self.run("tree", "dump", TOP, *options, check=False)

    def tree(self, *options: Word) -> dict[str, str] | None:
        """The data by path, or None if the dump fails."""
        return tree_of(self.dump(*options))

    def live_tree(self) -> dict[str, str]:
        """The data by path, as a client sees it. A new session has seen all earlier writes."""
        with contextlib.closing(self.servers[0].connect()) as connection:
            paths, tree = [TOP], {}
            while paths:
                path = paths.pop()
                data, stat = connection.read(path)
                tree[path] = (data or b"").decode()
                if stat.children:
                    paths += [f"{path}/{name}" for name in connection.children(path)]
            return tree

    def record(self, zxid: int) -> None:
        """Notes the present tree, which must then be recoverable."""
        now = datetime.now(UTC).isoformat(timespec="milliseconds")
        time.sleep(0.002)  # The next transaction gets a later timestamp.
        moment = Moment(hex(zxid), now, self.live_tree())
        self.settle()
        self.moments.append(moment)
        if self.not_backed_up is not None:
            self.not_backed_up.append(moment)

    def copies(self, server: Server) -> list[str]:
        """The names in the server's quarantine."""
        return sorted({path.name for path in server.directory.glob("*/ferrokeeper/quarantine/*")})

    def backups(self) -> list[Source]:
        """The present backup comes first."""
        return [Source(("--from", path), fingerprint([path])) for path in sorted(self.sandbox.path.glob("backup*"))]

    def sources(self) -> list[Source]:
        servers = self.servers + self.removed
        copies = [
            Source(
                ("--from", server.config, "--quarantine", name),
                fingerprint(server.directory.glob(f"*/ferrokeeper/quarantine/{name}")),
            )
            for server in servers
            for name in self.copies(server)
        ]
        return [*(Source(("--from", server.config), None) for server in servers), *self.backups(), *copies]

    def has(self, source: Source, moment: Moment) -> bool:
        if (result := self.known.get((source.files, moment.time))) is None:
            result = self.tree(*source.options, "--zxid", moment.zxid) == moment.tree
        if source.files:
            self.known[source.files, moment.time] = result
        if result:
            self.found_in[moment.time] = source.options
        return result

    def is_recoverable(self, moment: Moment, sources: Iterable[Source]) -> bool:
        """Tries the sources whose result is known, then the one that had the moment, then those that had others."""

        def cost(source: Source) -> tuple[bool, bool, bool]:
            return (
                (source.files, moment.time) not in self.known,
                source.options != self.found_in.get(moment.time),
                source.options not in self.found_in.values(),
            )

        return any(self.has(source, moment) for source in sorted(sources, key=cost))

    def assert_nothing_lost(self) -> None:
        sources = self.sources()
        lost = [moment.zxid for moment in self.moments if not self.is_recoverable(moment, sources)]
        assert not lost, f"no file has the trees at {lost} any more"
