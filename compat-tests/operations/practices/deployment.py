"""The servers of one implementation, and what an operator can do to their processes and volumes."""

import contextlib
import os
import re
import shutil
import time

from harness.ensemble import Ensemble, Member
from harness.project import FERROKEEPER
from harness.server import Server
from harness.waiting import eventually
from operations.java_files.files import has_snapshot_after, take_snapshot

BATCH_ZNODES = 10
DAY_S = 86_400
# Java's default would make every log file, and every copy of one, 64 MiB long.
SETTINGS = {"preAllocSize": 64}
NAMED_COMMAND = re.compile(r"`ferrokeeper ([^`]*zoo\.cfg[^`]*)`")


class Machine(Member):
    host = "127.0.0.1"
    wrapper = ()

    @property
    def line(self):
        return super().line.replace("127.0.0.1", self.host, 1)

    @property
    def logs(self):
        return self.settings["dataLogDir"]

    def command(self):
        return [*self.wrapper, *super().command()]

    def configure_standalone(self):
        Server.configure(self)
        with open(self.config, "a") as file:
            file.write(f"clientPort={self.port}\nclientPortAddress=127.0.0.1\n")

    def add_log_volume(self, name="logs"):
        self.settings["dataLogDir"] = self.directory / name
        self.logs.mkdir()
        self.configure()

    def wait_for_advice(self):
        """The first command in the alarms, or in the last words of a server that exits. None if the server serves."""

        def named_command():
            found = NAMED_COMMAND.search(" ".join(self.alarms().values()) if self.running() else self.log_tail(3))
            return found and found[1]

        eventually(f"{self} to serve or to say why not", lambda: not self.running() or self.mode() or named_command())
        if not self.running():
            self.wait_exit()
        return None if self.mode() else named_command()


class Machines(Ensemble):
    member = Machine


class Deployment:
    def __init__(self, sandbox, kind):
        self.sandbox, self.kind, self.is_java = sandbox, kind, kind == "java"
        self.ensemble = None
        # For each call of `observe`, the names of the znodes that all members served.
        self.observed = []

    def machines(self, count, **options):
        return self.sandbox.ensemble([self.kind] * count, settings=SETTINGS, start=False, cls=Machines, **options)

    def prepare(self, count=3, log_volumes=False, settings=None, **options):
        """Configures the servers, and returns them. One server is standalone."""
        self.ensemble = self.machines(count, **options)
        self.ensemble.settings |= settings or {}
        for member in self.ensemble:
            if log_volumes:
                member.add_log_volume()
            if count == 1:
                member.configure_standalone()
        return list(self.ensemble)

    def install(self, count=3, **options):
        """Prepares and starts the servers, writes the batch "before", and returns the servers."""
        members = self.prepare(count, **options)
        self.start()
        self.write("before")
        return members

    # -- processes --

    def spawn(self, *members):
        for member in members or self.ensemble:
            if member.process is None:
                member.spawn()

    def start(self, *members):
        self.spawn(*members)
        self.ensemble.wait_serving()

    def start_as_advised(self, *members):
        """Starts the servers. Each that names a command instead of serving is stopped for that command, once."""
        self.spawn(*members)
        advice = {member: member.wait_for_advice() for member in members or self.ensemble if not self.is_java}
        advised = [member for member, command in advice.items() if command]
        for member in advised:
            member.stop()
        for member in advised:
            self.run(member, advice[member])
        self.start(*members)

    def run(self, member, command):
        arguments = command.split()
        if "recover" in arguments:
            arguments.append("--yes")
        return self.sandbox.run([FERROKEEPER, *arguments], cwd=member.directory).stdout

    def stop(self, *members):
        members = members or self.ensemble.running()
        for member in members:
            member.process.terminate()
        for member in members:
            member.wait_exit()

    def restart(self):
        self.stop()
        self.start()

    # -- volumes --

    def copy(self, volume):
        return shutil.copytree(volume, self.sandbox.directory("copy"), dirs_exist_ok=True)

    def disk_snapshot(self, member, volume=None):
        """A crash-consistent copy of a running server's volume."""
        member.pause()
        copy = self.copy(volume or member.data)
        member.resume()
        return copy

    # -- data --

    @contextlib.contextmanager
    def client(self, member=None):
        session = (member or self.ensemble.running()[0]).session()
        yield session
        session.close()

    def write(self, label):
        """Creates a batch of znodes, and waits until all running members have the batch."""
        with self.client() as client:
            for name in sorted(batch(label)):
                client.ensure(f"/{name}", name.encode())
        self.ensemble.wait_equal_zxid()

    def save_trees(self):
        """Has all members write their trees to dataDir, at one zxid. Needs the AdminServer."""
        for member in self.ensemble:
            take_snapshot(member.wait_serving())

    def write_until_snapshots(self):
        """Writes until each member has a new snapshot. Needs a small snapCount."""
        zxid = self.ensemble.wait_equal_zxid()
        with self.client() as client:
            for member in self.ensemble:
                eventually("a snapshot", lambda: client.set("/", b"") and has_snapshot_after(member, zxid))

    def observe(self):
        """Checks that every running member takes a write, and records the znodes that all of them have intact."""
        trees = []
        for member in self.ensemble.running():
            with self.client(member) as client:
                client.ensure(f"/probe-{len(self.observed)}-{member.sid}")
                trees.append({name for name in client.children("/") if client.get(f"/{name}")[0] == name.encode()})
        self.observed.append(set.intersection(*trees))

    def assert_version_2_decides(self):
        """Restarts the running servers without their directories `ferrokeeper`. They must serve what they served last."""
        members = self.ensemble.running()
        self.ensemble.wait_equal_zxid()
        self.ensemble.kill()
        for member in members:
            for volume in (member.data, member.settings.get("dataLogDir", member.data)):
                shutil.rmtree(volume / "ferrokeeper", ignore_errors=True)
        self.start(*members)
        self.observe()
        assert self.observed.pop() == self.observed[-1]


def batch(label):
    return {f"{label}-{number}" for number in range(BATCH_ZNODES)}


def age(volume):
    """Makes all files ten days old."""
    then = time.time() - 10 * DAY_S
    for path in volume.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            os.utime(path, (then, then))


def purge_by_age(volume, pattern):
    """Like `find VOLUME -type f -name PATTERN ! -name myid -mtime +7 -delete`. Returns the names of the deleted files."""
    deleted = set()
    for path in volume.rglob(pattern):
        with contextlib.suppress(FileNotFoundError):
            if path.is_file() and path.name != "myid" and path.stat().st_mtime < time.time() - 7 * DAY_S:
                path.unlink()
                deleted.add(path.name)
    return deleted
