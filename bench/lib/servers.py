"""Starts, pauses, stops and inspects servers. Knows nothing of rows and targets."""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import time
from collections import Counter
from pathlib import Path

from rows import ETCD, FLOOR

from harness.ports import free_ports

# The limits are long, so that members that are resumed first do not give up on the others.
ZOO_CFG = """dataDir={data}
clientPort={port}
clientPortAddress=127.0.0.1
tickTime=2000
initLimit=600
syncLimit=600
admin.enableServer=false
4lw.commands.whitelist=*
maxClientCnxns=0
"""
START_SECONDS_MAX = 600
SETTLE_SECONDS_MAX = 20


class Failed(Exception):
    pass


def cpu_seconds(stat):
    """User and system time, from the `stat` file of a process or thread."""
    fields = Path(stat).read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Member:
    """One process. Subclasses have `arguments()`, and `mode()`, which is None until the member serves."""

    def __init__(self, cluster, number):
        self.cluster, self.number = cluster, number
        self.port, self.quorum_port, self.election_port = free_ports(3)
        self.directory = cluster.directory / str(number)
        self.data = self.directory / "data"
        self.data.mkdir(parents=True)
        self.address = f"127.0.0.1:{self.port}"
        self.process = None
        # The CPU time of this member's processes that `stop` or `kill` have ended.
        self.ended_cpu_seconds = 0

    def launch(self):
        with open(self.directory / "server.log", "a") as log:
            command = [*self.cluster.command, *self.arguments()]
            self.process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.directory)

    def wait_serving(self):
        deadline = time.monotonic() + START_SECONDS_MAX
        while not self.mode():
            self.must_run()
            if time.monotonic() > deadline:
                self.fail("does not serve")
            time.sleep(0.02)

    def must_run(self):
        if self.process.poll() is not None:
            self.fail(f"exited with status {self.process.returncode}")

    def fail(self, what):
        log = (self.directory / "server.log").read_text(errors="replace").splitlines()
        print(*log[-20:], sep="\n")
        raise Failed(f"member {self.number} {what}")

    def stop(self):
        self.ended_cpu_seconds = self.cpu_seconds()
        self.process.terminate()
        self.process.wait(START_SECONDS_MAX)

    def kill(self):
        self.ended_cpu_seconds = self.cpu_seconds()
        self.process.kill()

    def is_running(self):
        return self.process.poll() is None

    def cpu_seconds(self):
        return self.ended_cpu_seconds + (cpu_seconds(f"/proc/{self.process.pid}/stat") if self.is_running() else 0)

    def ask(self, request):
        try:
            with socket.create_connection(("127.0.0.1", self.port), 5) as connection:
                connection.sendall(request.encode())
                return connection.makefile("rb").read().decode()
        except OSError:
            return ""

    def rss_bytes(self, key="VmRSS"):
        return int(re.search(rf"{key}:\s+(\d+) kB", Path(f"/proc/{self.process.pid}/status").read_text())[1]) * 1024


class ZooKeeper(Member):
    """Java or Ferrokeeper, which take the same configuration."""

    def arguments(self):
        config = ZOO_CFG.format(data=self.data, port=self.port)
        config += "".join(f"{setting}\n" for setting in self.cluster.settings)
        if len(self.cluster.members) > 1:
            (self.data / "myid").write_text(f"{self.number}\n")
            for member in self.cluster.members:
                role = "observer" if member.number > self.cluster.voters else "participant"
                ports = f"{member.quorum_port}:{member.election_port}"
                config += f"server.{member.number}=127.0.0.1:{ports}:{role};{member.address}\n"
        (self.directory / "zoo.cfg").write_text(config)
        return [self.directory / "zoo.cfg"]

    def srvr(self, key):
        found = re.search(rf"{key}: (\S+)", self.ask("srvr"))
        return found and found[1]

    def mode(self):
        return self.srvr("Mode")

    def znodes(self):
        return int(self.srvr("Node count") or 0)


class Bare(Member):
    """A server of the floor. The first member leads."""

    def arguments(self):
        arguments = ["--server", f"127.0.0.1:{self.port}", "--dir", self.data]
        if len(self.cluster.members) > 1:
            arguments += [
                "--follow" if self.number > 1 else "--lead",
                f"127.0.0.1:{self.cluster.members[0].quorum_port}",
            ]
        return arguments

    def mode(self):
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port), 5):
            return "follower" if self.number > 1 else "leader"


class Etcd(Member):
    def arguments(self):
        client, peer = f"http://127.0.0.1:{self.port}", f"http://127.0.0.1:{self.quorum_port}"
        peers = ",".join(f"m{member.number}=http://127.0.0.1:{member.quorum_port}" for member in self.cluster.members)
        return [
            f"--name=m{self.number}",
            f"--data-dir={self.data}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={peers}",
            "--log-level=error",
        ]

    def mode(self):
        body = self.ask("GET /health HTTP/1.0\r\n\r\n").partition("\r\n\r\n")[2]
        if not body.startswith("{") or json.loads(body)["health"] != "true":
            return None
        return "leader" if "\netcd_server_is_leader 1" in self.ask("GET /metrics HTTP/1.0\r\n\r\n") else "follower"


class Cluster:
    """One server or an ensemble. Leaving the `with` block ends the processes and removes their files."""

    def __init__(self, kind, command, directory, size, settings=(), observers=0):
        self.command, self.directory, self.settings = command, directory, settings
        self.voters = size
        shutil.rmtree(directory, ignore_errors=True)
        member = {FLOOR: Bare, ETCD: Etcd}.get(kind, ZooKeeper)
        self.members = [member(self, number) for number in range(1, size + observers + 1)]
        # The members that a load generator connects to.
        self.client_members = self.members

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.end()

    def kill(self):
        for member in self.launched():
            member.process.kill()
            member.process.wait()

    def end(self):
        self.kill()
        shutil.rmtree(self.directory, ignore_errors=True)

    def launched(self):
        return [member for member in self.members if member.process]

    def leader(self):
        for member in self.launched():
            if member.mode() == "leader":
                return member
        raise Failed("no member leads")

    def start(self, members=None):
        """Returns the seconds until the members serve."""
        begun = time.monotonic()
        for member in members or self.members:
            member.launch()
        for member in members or self.members:
            member.wait_serving()
        return time.monotonic() - begun

    def send(self, number):
        for member in self.launched():
            member.process.send_signal(number)
            member.must_run()

    def pause(self):
        self.send(signal.SIGSTOP)

    def resume(self):
        self.send(signal.SIGCONT)
        # A member can still report the role that it is about to lose.
        self.settle()
        for member in self.launched():
            member.wait_serving()

    def settle(self):
        """Waits for background work, such as a compaction or a snapshot, that the next measurement would pay for."""
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        while time.monotonic() < deadline:
            before = self.cpu_seconds()
            time.sleep(0.25)
            if self.cpu_seconds() - before < 0.05:
                return

    def cpu_seconds(self):
        return sum(member.cpu_seconds() for member in self.launched())

    def jit_seconds(self):
        """The CPU time of the JVMs' compiler threads."""
        return sum(seconds for name, seconds in self.thread_seconds().items() if "CompilerThre" in name)

    def thread_seconds(self):
        """The CPU time of the living threads, by name."""
        seconds = Counter()
        for member in self.launched():
            for thread in Path(f"/proc/{member.process.pid}/task").iterdir():
                with contextlib.suppress(OSError):  # Threads come and go.
                    seconds[(thread / "comm").read_text().strip()] += cpu_seconds(thread / "stat")
        return seconds
