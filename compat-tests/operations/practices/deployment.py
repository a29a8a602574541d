"""The servers of one implementation, and what an operator can do to their processes and volumes."""

import contextlib
import os
import re
import shutil
import time
from collections.abc import Generator, Sequence
from pathlib import Path
from typing import Any, cast

from harness.ensemble import Ensemble, Member
from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.server import Server
from harness.session import Session
from harness.types import Settings, StrPath, required
from harness.waiting import eventually
from operations.java_files.files import has_snapshot_after, take_snapshot

BATCH_ZNODES = 10
DAY_S = 86_400
# Java's default would make every log file, and every copy of one, 64 MiB long.
SETTINGS: Settings = {"preAllocSize": 64}
NAMED_COMMAND = re.compile(r"`ferrokeeper ([^`]*zoo\.cfg[^`]*)`")


class Machine(Member):
    host = "127.0.0.1"
    wrapper: Sequence[StrPath] = ()

    @property
    def line(self) -> str:
        return super().line.replace("127.0.0.1", self.host, 1)

    @property
    def logs(self) -> Path:
        return cast(Path, self.settings["dataLogDir"])

    def command(self) -> list[StrPath]:
        return [*self.wrapper, *super().command()]

    def configure_standalone(self) -> None:
        Server.configure(self)
        with open(self.config, "a") as file:
            file.write(f"clientPort={self.port}\nclientPortAddress=127.0.0.1\n")

    def add_log_volume(self, name: str = "logs") -> None:
        self.settings["dataLogDir"] = self.directory / name
        self.logs.mkdir()
        self.configure()

    def wait_for_advice(self) -> str | None:
        """The first command in the alarms, or in the last words of a server that exits. None if the server serves."""

        def named_command() -> str | None:
            found = NAMED_COMMAND.search(" ".join(self.alarms().values()) if self.running() else self.log_tail(3))
            return found and found[1]

        eventually(f"{self} to serve or to say why not", lambda: not self.running() or self.mode() or named_command())
        if not self.running():
            self.wait_exit()
        return None if self.mode() else named_command()


class Machines(Ensemble[Machine]):
    member = Machine


class Deployment:
    ensemble: Machines  # from `prepare` on

    def __init__(self, sandbox: Sandbox, kind: str) -> None:
        self.sandbox, self.kind, self.is_java = sandbox, kind, kind == "java"
        # For each call of `observe`, the names of the znodes that all members served.
        self.observed: list[set[str]] = []

    def machines(self, count: int, **options: Any) -> Machines:
        return self.sandbox.ensemble([self.kind] * count, settings=SETTINGS, start=False, cls=Machines, **options)

    def prepare(
        self, count: int = 3, log_volumes: bool = False, settings: Settings | None = None, **options: Any
    ) -> list[Machine]:
        """Configures the servers, and returns them. One server is standalone."""
        self.ensemble = self.machines(count, **options)
        self.ensemble.settings |= settings or {}
        for member in self.ensemble:
            if log_volumes:
                member.add_log_volume()
            if count == 1:
                member.configure_standalone()
        return list(self.ensemble)

    def install(self, count: int = 3, **options: Any) -> list[Machine]:
        """Prepares and starts the servers, writes the batch "before", and returns the servers."""
        members = self.prepare(count, **options)
        self.start()
        self.write("before")
        return members

    # -- processes --

    def spawn(self, *members: Machine) -> None:
        for member in members or self.ensemble:
            if member.process is None:
                member.spawn()

    def start(self, *members: Machine) -> None:
        self.spawn(*members)
        self.ensemble.wait_serving()

    def start_as_advised(self, *members: Machine) -> None:
        """Starts the servers. Each that names a command instead of serving is stopped for that command, once."""
        self.spawn(*members)
        advice = {member: member.wait_for_advice() for member in members or self.ensemble if not self.is_java}
        advised = [member for member, command in advice.items() if command]
        for member in advised:
            member.stop()
        for member in advised:
            self.run(member, required(advice[member]))
        self.start(*members)

    def run(self, member: Machine, command: str) -> str:
        arguments = command.split()
        if "recover" in arguments:
            arguments.append("--yes")
        return self.sandbox.run([FERROKEEPER, *arguments], cwd=member.directory).stdout

    def stop(self, *members: Machine) -> None:
        members = members or tuple(self.ensemble.running())
        for member in members:
            required(member.process).terminate()
        for member in members:
            member.wait_exit()

    def restart(self) -> None:
        self.stop()
        self.start()

    # -- volumes --

    def copy(self, volume: Path) -> Path:
        return shutil.copytree(volume, self.sandbox.directory("copy"), dirs_exist_ok=True)

    def disk_snapshot(self, member: Machine, volume: Path | None = None) -> Path:
        """A crash-consistent copy of a running server's volume."""
        member.pause()
        copy = self.copy(volume or member.data)
        member.resume()
        return copy

    # -- data --

    @contextlib.contextmanager
    def client(self, member: Machine | None = None) -> Generator[Session]:
        session = (member or self.ensemble.running()[0]).session()
        yield session
        session.close()

    def write(self, label: str) -> None:
        """Creates a batch of znodes, and waits until all running members have the batch."""
        with self.client() as client:
            for name in sorted(batch(label)):
                client.ensure(f"/{name}", name.encode())
        self.ensemble.wait_equal_zxid()

    def save_trees(self) -> None:
        """Has all members write their trees to dataDir, at one zxid. Needs the AdminServer."""
        for member in self.ensemble:
            take_snapshot(member.wait_serving())

    def write_until_snapshots(self) -> None:
        """Writes until each member has a new snapshot. Needs a small snapCount."""
        zxid = self.ensemble.wait_equal_zxid()
        with self.client() as client:
            for member in self.ensemble:
                eventually("a snapshot", lambda: client.set("/", b"") and has_snapshot_after(member, zxid))

    def observe(self) -> None:
        """Checks that every running member takes a write, and records the znodes that all of them have intact."""
        trees = []
        for member in self.ensemble.running():
            with self.client(member) as client:
                client.ensure(f"/probe-{len(self.observed)}-{member.sid}")
                trees.append(
                    {name for name in client.children("/") if required(client.get(f"/{name}"))[0] == name.encode()}
                )
        self.observed.append(set.intersection(*trees))

    def assert_version_2_decides(self) -> None:
        """Restarts the running servers without their directories `ferrokeeper`. They must serve what they served last."""
        members = self.ensemble.running()
        self.ensemble.wait_equal_zxid()
        self.ensemble.kill()
        for member in members:
            for volume in (member.data, member.data_log):
                shutil.rmtree(volume / "ferrokeeper", ignore_errors=True)
        self.start(*members)
        self.observe()
        assert self.observed.pop() == self.observed[-1]


def batch(label: str) -> set[str]:
    return {f"{label}-{number}" for number in range(BATCH_ZNODES)}


def age(volume: Path) -> None:
    """Makes all files ten days old."""
    then = time.time() - 10 * DAY_S
    for path in volume.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            os.utime(path, (then, then))


def purge_by_age(volume: Path, pattern: str) -> set[str]:
    """Like `find VOLUME -type f -name PATTERN ! -name myid -mtime +7 -delete`. Returns the names of the deleted files."""
    deleted = set()
    for path in volume.rglob(pattern):
        with contextlib.suppress(FileNotFoundError):
            if path.is_file() and path.name != "myid" and path.stat().st_mtime < time.time() - 7 * DAY_S:
                path.unlink()
                deleted.add(path.name)
    return deleted
