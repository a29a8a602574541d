"""Takes an ensemble and thousands of clients (`fleet/main.go`) through restarts and failures."""

import base64
import contextlib
import hashlib
import json
import math
import subprocess
import time
from collections import Counter

from load import Usage
from servers import Failed, cpu_seconds

# ZooKeeper's sample limits, and for Java an accept queue as long as Ferrokeeper's default.
SETTINGS = ["initLimit=10", "syncLimit=5", "clientPortListenBacklog=4096"]
# For `ensemble rebalance`.
SUPER_USER = "super:bench"
SUPER_DIGEST = base64.b64encode(hashlib.sha1(SUPER_USER.encode()).digest()).decode()
SETTINGS += [f"DigestAuthenticationProvider.superDigest=super:{SUPER_DIGEST}"]
JAVA_OPTIONS = "-Dzookeeper.watchManagerName=org.apache.zookeeper.server.watch.WatchManagerOptimized"
# Fits into 20,000 file descriptors.
SESSIONS_PER_PROCESS = 17_500
WRITERS = 10
# The interval of the clients' pings. An event ends when all clients have been back for so long.
QUIET_SECONDS = 5
START_SECONDS_MAX = 180
BACK_SECONDS_MAX = 90
POLL_SECONDS = 0.2


class NotBack(Exception):
    pass


class Clients(contextlib.ExitStack):
    """The processes of the clients."""

    def __init__(self, program, members, sessions):
        super().__init__()
        self.count = math.ceil(sessions / SESSIONS_PER_PROCESS)
        self.share = sessions // self.count
        self.command = [program, "--server", ",".join(member.address for member in members)]
        self.processes = []

    def start(self):
        for number in range(self.count):
            options = f"--sessions {self.share} --first {number * self.share} --writers {0 if number else WRITERS}"
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
            self.processes.append(self.enter_context(subprocess.Popen([*self.command, *options.split()], **pipes)))
            self.callback(self.processes[-1].kill)
        try:
            self.wait_back(START_SECONDS_MAX)
        except NotBack as away:
            raise Failed(f"{away} clients have not started after {START_SECONDS_MAX} s") from None

    def tell(self, *words):
        """Returns the status of all clients."""
        for process in self.processes:
            print(*words, file=process.stdin)
        lines = [process.stdout.readline() for process in self.processes]
        if not all(lines):
            raise Failed("a process of clients has ended")
        parts = list(map(json.loads, lines))
        return (
            {key: sum(part[key] for part in parts) for key in ("away", "expired", "disconnects", "unharmed")}
            | {key: max(part[key] for part in parts) for key in ("pause_s", "back_at")}
            | {"clients": sum((Counter(part["clients"]) for part in parts), Counter())}
        )

    def wait_back(self, seconds_max=BACK_SECONDS_MAX, quiet_seconds=0):
        begun = time.time()
        while (status := self.tell("status"))["away"] or time.time() < max(begun, status["back_at"]) + quiet_seconds:
            if status["away"] and time.time() > begun + seconds_max:
                raise NotBack(status["away"])
            time.sleep(POLL_SECONDS)

    def cpu_seconds(self):
        return sum(cpu_seconds(f"/proc/{process.pid}/stat") for process in self.processes)


class Fleet:
    """Each event is a method. `pace` shortens the waits that only observe."""

    def __init__(self, cluster, clients, ferrokeeper, pace):
        self.cluster, self.clients, self.ferrokeeper, self.pace = cluster, clients, ferrokeeper, pace

    def measure(self, event):
        """If some clients do not come back, the result has `away`, and the fleet is of no further use."""
        epoch, usage = self.epoch(), Usage()
        servers_cpu, clients_cpu = self.cluster.cpu_seconds(), self.clients.cpu_seconds()
        self.clients.tell("reset")
        begun = time.time()
        with contextlib.suppress(NotBack):
            getattr(self, event)()
            self.clients.wait_back(quiet_seconds=self.pace * QUIET_SECONDS)
        status = self.clients.tell("status")
        result = {key: status[key] for key in ("away", "expired", "disconnects", "unharmed")}
        result |= {
            "event": event,
            "seconds": time.time() - begun,
            "back_s": max(status["back_at"] - begun, 0),
            "pause_s": status["pause_s"],
            "servers_cpu_s": self.cluster.cpu_seconds() - servers_cpu,
            "clients_cpu_s": self.clients.cpu_seconds() - clients_cpu,
            "rss_bytes": max(member.rss_bytes() for member in self.cluster.members if member.is_running()),
            "spread": [status["clients"][member.address] for member in self.cluster.members],
        } | usage.result()
        if not status["away"]:
            result["elections"] = self.epoch() - epoch
        return {key: round(value, 3) if isinstance(value, float) else value for key, value in result.items()}

    def epoch(self):
        deadline = time.monotonic() + BACK_SECONDS_MAX
        while time.monotonic() < deadline:
            with contextlib.suppress(Failed):
                if zxid := self.cluster.leader().srvr("Zxid"):
                    return int(zxid, 16) >> 32
            time.sleep(POLL_SECONDS)
        raise Failed("no member leads")

    def announce(self, members):
        self.clients.tell("harm", *(member.address for member in members))

    def kill(self, members):
        self.announce(members)
        # All at once. Otherwise the clients of the first member would move to the last, and be disconnected twice.
        for member in members:
            member.kill()
        for member in members:
            member.process.wait()

    def idle(self):
        time.sleep(self.pace * 2 * QUIET_SECONDS)

    def tenth_restarts(self):
        self.clients.tell("restart", self.clients.share // 10)

    def follower_dies(self):
        self.dies(next(member for member in self.cluster.members if member.mode() == "follower"))

    def leader_dies(self):
        self.dies(self.cluster.leader())

    def dies(self, member):
        self.kill([member])
        self.clients.wait_back()
        self.cluster.start([member])

    def rolling_restart(self):
        leader = self.cluster.leader()
        for member in sorted(self.cluster.members, key=lambda member: member is leader):
            self.announce([member])
            member.stop()
            self.cluster.start([member])
            self.clients.wait_back()

    def rebalance(self):
        over = f"{math.ceil(self.pace * 10)}s"
        command = ["ensemble", "rebalance", "--over", over, "--with-ephemerals"]
        command += ["--server", self.cluster.leader().address, "--auth", f"digest:{SUPER_USER}"]
        # Status 1 includes "still uneven", which the result shows.
        if subprocess.run([self.ferrokeeper, *command], stdin=subprocess.DEVNULL).returncode not in (0, 1):
            raise Failed("`ensemble rebalance` did not run")

    def all_restart(self):
        self.kill(self.cluster.members)
        self.cluster.start()
