"""Servers with their backups and quarantines, and the earlier trees that an operator can get back from those."""

import json
import os
import random
import signal
import struct
import subprocess
import time
from datetime import UTC, datetime
from typing import NamedTuple

from harness.ensemble import SETTINGS
from harness.java_files import write_java_files, znode
from harness.preload import preload_library
from harness.project import FERROKEEPER
from harness.server import SUPER_PASSWORD
from harness.session import set_body
from harness.wire import SET

TOP, QUEUE = "/app", "/app/queue"
# The clients' writes never reach this, so retention purges only if a command writes much more than they did.
SNAP_COUNT = 500
COUNTER = 100 * SNAP_COUNT


class Moment(NamedTuple):
    zxid: str
    time: str
    tree: dict


class Interrupted(Exception):
    """The test has killed a command."""


class Site:
    def __init__(self, sandbox, seed):
        self.sandbox, self.random = sandbox, random.Random(seed)
        self.backup, self.clock = sandbox.path / "backup", sandbox.path / "clock"
        self.clock.write_bytes(bytes(4))
        # Each moment that can be recovered, and the arguments of `tree dump` that found it last.
        self.moments, self.found_in = [], {}
        # The moments since the last backup, or None if the ensemble has got another history since.
        self.not_backed_up = None
        self.downloads = []

        options = {
            "settings": SETTINGS | {"snapCount": SNAP_COUNT},
            "env": {"LD_PRELOAD": str(preload_library("clock")), "FAULT_CLOCK": str(self.clock)},
            "start": False,
        }
        self.ensemble = sandbox.ensemble(["ferrokeeper"] * 3, **options) if self.chance(0.4) else None
        self.servers = list(self.ensemble or [sandbox.server(kind="ferrokeeper", admin=True, **options)])
        for server in self.servers:
            znodes = [znode(TOP, cversion=1), znode(QUEUE, cversion=COUNTER)]
            write_java_files(server.data, 5, znodes, [(SET, set_body(TOP, b"first", 1))])
            if self.chance(0.3):
                server.settings["dataLogDir"] = server.directory / "log"
                os.renames(server.data / "version-2/log.6", server.directory / "log/version-2/log.6")
        self.start()

    def chance(self, probability):
        return self.random.random() < probability

    def start(self):
        for server in self.servers:
            if not server.running():
                server.spawn()
        for server in self.servers:
            server.wait_serving()

    def stop(self):
        for server in self.servers:
            server.kill() if self.ensemble or self.chance(0.5) else server.stop()

    def shift_clock(self, seconds):
        with open(self.clock, "r+b") as file:
            file.write(struct.pack("=i", seconds))

    def run(self, *arguments, kill_at=None, check=True, **options):
        """Runs one of our commands. `kill_at` names system calls, at one of which the command is killed, if it gets there."""
        servers = ",".join(server.connect_string for server in self.servers)
        variables = {"FERROKEEPER_SERVER": servers, "FERROKEEPER_AUTH": f"digest:{SUPER_PASSWORD}"}
        tracer = self.killer(kill_at) if kill_at else []
        done = self.sandbox.run([*tracer, FERROKEEPER, *arguments], env=variables, check=False, **options)
        if kill_at and done.returncode == -signal.SIGKILL:
            raise Interrupted(arguments[0])
        assert done.returncode == 0 or not check, f"{arguments}: {done.stdout}{done.stderr}"
        return done

    def killer(self, calls):
        number = 1 + int(self.random.expovariate(1 / 4))
        return ["strace", "-f", "--output=/dev/null", f"--trace={calls}", f"--inject={calls}:signal=KILL:when={number}"]

    def attach_killer(self, server, calls):
        tracer = self.sandbox.spawn([*self.killer(calls), f"--attach={server.process.pid}"], stderr=subprocess.PIPE)
        assert b"attached" in tracer.stderr.readline()

    def dump(self, *options):
        return self.run("tree", "dump", TOP, *options, check=False)

    def tree(self, *options):
        """The data by path, or None if the dump fails."""
        lines = [json.loads(line) for line in self.dump(*options).stdout.splitlines()]
        return {line["path"]: line["data"] for line in lines if "path" in line} if lines else None

    def record(self, zxid):
        """Notes the present tree, which must then be recoverable."""
        if self.ensemble:
            self.ensemble.wait_equal_zxid()
        moment = Moment(hex(zxid), datetime.now(UTC).isoformat(timespec="milliseconds"), self.tree())
        time.sleep(0.002)  # The next write gets a later timestamp.
        self.moments.append(moment)
        if self.not_backed_up is not None:
            self.not_backed_up.append(moment)

    def copies(self, server):
        """The names in the server's quarantine."""
        return sorted({path.name for path in server.directory.glob("*/ferrokeeper/quarantine/*")})

    def backups(self):
        return sorted(self.sandbox.path.glob("backup*"))

    def sources(self):
        yield from (("--from", server.config) for server in self.servers)
        for server in self.servers:
            yield from (("--from", server.config, "--quarantine", name) for name in self.copies(server))
        yield from (("--from", backup) for backup in self.backups())

    def has(self, source, moment):
        return self.tree(*source, "--zxid", moment.zxid) == moment.tree

    def find(self, moment):
        """A source from which the moment can be recovered, or None."""
        sources = sorted(self.sources(), key=lambda source: source != self.found_in.get(moment.time))
        self.found_in[moment.time] = next((source for source in sources if self.has(source, moment)), None)
        return self.found_in[moment.time]

    def assert_nothing_lost(self):
        lost = [moment.zxid for moment in self.moments if not self.find(moment)]
        assert not lost, f"no file has the trees at {lost} any more"

    def forget_lost(self):
        """After an accident that destroys files."""
        self.moments = [moment for moment in self.moments if self.find(moment)]
