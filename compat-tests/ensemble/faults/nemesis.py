"""Injects faults, alone and in pairs, on a schedule that follows from the seed.

The schedule names roles, such as the leader, which are resolved when the fault begins. Each fault is a generator that
injects the fault, yields the seconds to wait, and undoes the fault.
"""

import collections
import errno
import random
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Protocol

from ensemble.faults.members import IsolatedEnsemble, IsolatedMember
from ensemble.faults.network import CLIENTS, Link
from harness.types import required

# The seconds to wait between the steps of a fault.
type Pauses = Iterator[float]
# How often each fault is drawn.
type Weights = Mapping[Fault, int]


class Fault(Protocol):
    """A function below, such as `kill_one`."""

    __name__: str

    def __call__(self, nemesis: Nemesis, /) -> Pauses: ...


WEIGHTS: dict[Fault, int] = {}


def fault(weight: int) -> Callable[[Fault], Fault]:
    def register(function: Fault) -> Fault:
        WEIGHTS[function] = weight
        return function

    return register


class Nemesis:
    def __init__(self, ensemble: IsolatedEnsemble, seed: int, sync_limit_s: float) -> None:
        self.ensemble, self.network, self.sync_limit_s = ensemble, ensemble.network, sync_limit_s
        self.random = random.Random(f"{seed}/nemesis")
        self.created_at = time.monotonic()
        self.counts = collections.Counter[str]()

    def log(self, text: str) -> None:
        """The first column is the clock of the history."""
        now = time.monotonic()
        with open(self.ensemble.directory / "nemesis.log", "a") as file:
            print(f"{now:.3f} {now - self.created_at:7.2f} s  {text}", file=file)

    def run(self, seconds: float, weights: Weights) -> None:
        """Injects each kind of fault once, so that no seed leaves one out, and then draws by weight until the time is up.

        Returns with all faults undone and all servers started.
        """
        until = time.monotonic() + seconds
        untried = self.random.sample(list(weights), len(weights))
        while untried or time.monotonic() < until:
            count = self.random.choice([1, 1, 1, 2])
            chosen = dict.fromkeys(
                untried[:count] or self.random.choices(list(weights), list(weights.values()), k=count)
            )
            del untried[:count]
            self.counts.update(function.__name__ for function in chosen)
            pending = [(time.monotonic(), function(self)) for function in chosen]
            while pending:
                pending.sort(key=lambda item: item[0])
                due, steps = pending.pop(0)
                self.wait(due)
                if (pause := next(steps, None)) is not None:
                    pending.append((time.monotonic() + pause, steps))
            self.heal()
            self.wait(time.monotonic() + self.random.choice([0.2, 1.0, 3.0, self.sync_limit_s]))
        self.heal()
        self.log("all faults are undone")

    def wait(self, until: float) -> None:
        while time.monotonic() < until:
            self.reap()
            time.sleep(max(0.0, min(0.1, until - time.monotonic())))

    def reap(self) -> None:
        """Logs the servers that have exited by themselves. Ferrokeeper may do that only after a disk fault."""
        for server in self.ensemble.running():
            if not server.running():
                status = server.reap_undeclared_exit()
                self.log(f"{server} exited with status {status}")

    def heal(self) -> None:
        self.network.heal()
        self.reap()
        for server in self.ensemble:
            server.set_disk_faults()
            server.free_disk()
            if server.paused:
                server.resume()
            self.start(server)

    # -- for the faults --

    def leader(self) -> IsolatedMember:
        """The current leader, or any server if there is none."""
        leaders = [server for server in self.ensemble.running() if server.mode() == "leader"]
        return leaders[-1] if leaders else self.any_server()

    def any_server(self) -> IsolatedMember:
        return self.random.choice(self.ensemble.participants())

    def victim(self) -> IsolatedMember:
        return self.leader() if self.random.random() < 0.5 else self.any_server()

    def victim_or_all(self) -> list[int]:
        return [server.sid for server in self.random.choice([[self.victim()], list(self.ensemble)])]

    def duration(self) -> float:
        """Below, near or above syncLimit."""
        return self.random.choice([0.3, 0.8, 1.0, 1.5, 2.5]) * self.sync_limit_s

    def start(self, server: IsolatedMember) -> None:
        if not server.process:
            server.spawn()

    def block(self, links: set[Link], seconds: float) -> Pauses:
        names = [" -> ".join("clients" if end == CLIENTS else str(end) for end in link) for link in sorted(links)]
        self.log(f"blocking {', '.join(names)} for {seconds:.1f} s")
        self.network.blocked |= links
        self.network.apply()
        yield seconds
        self.network.blocked -= links
        self.network.apply()


@fault(6)
def kill_one(nemesis: Nemesis) -> Pauses:
    server = nemesis.victim()
    nemesis.log(f"SIGKILL to {server}")
    server.kill()
    yield nemesis.random.choice([0.0, 0.1, 1.0, nemesis.sync_limit_s * 1.5])
    nemesis.start(server)


@fault(2)
def kill_successive_leaders(nemesis: Nemesis) -> Pauses:
    for _ in range(nemesis.random.choice([2, 3])):
        server = nemesis.leader()
        nemesis.log(f"SIGKILL to the leader, {server}")
        server.kill()
        yield nemesis.random.choice([0.05, 0.3, 0.6])
        nemesis.start(server)
        yield nemesis.random.choice([0.3, 0.8])


@fault(2)
def kill_all(nemesis: Nemesis) -> Pauses:
    nemesis.log("SIGKILL to all servers")
    nemesis.ensemble.kill()
    yield nemesis.random.choice([0.0, 0.5])
    order = list(nemesis.ensemble)
    nemesis.random.shuffle(order)
    for server in order:
        nemesis.start(server)
        yield nemesis.random.choice([0.0, 0.3, 1.0])


@fault(1)
def stop_one(nemesis: Nemesis) -> Pauses:
    server = nemesis.victim()
    nemesis.log(f"SIGTERM to {server}")
    server.stop()
    yield nemesis.random.choice([0.0, 1.0])
    nemesis.start(server)


@fault(1)
def hand_over(nemesis: Nemesis) -> Pauses:
    server = nemesis.leader()
    nemesis.log(f"SIGTERM to the leader, {server}")
    server.stop()
    yield 0.0
    nemesis.start(server)


@fault(4)
def freeze(nemesis: Nemesis) -> Pauses:
    server, seconds = nemesis.victim(), nemesis.duration()
    if not server.running():
        return
    nemesis.log(f"SIGSTOP to {server} for {seconds:.1f} s")
    # Not `pause`, which would wait forever for a server that is just exiting.
    required(server.process).send_signal(signal.SIGSTOP)
    server.paused = True
    yield seconds
    if server.paused:
        server.resume()


@fault(4)
def isolate(nemesis: Nemesis) -> Pauses:
    """Partitions one server from the others, and sometimes from the clients, in one direction or both."""
    server, seconds = nemesis.victim(), nemesis.duration()
    inbound, outbound = nemesis.random.choice([(True, True), (True, False), (False, True)])
    others = [other.sid for other in nemesis.ensemble if other is not server]
    if nemesis.random.random() < 0.3:
        others.append(CLIENTS)
    links = {(other, server.sid) for other in others if inbound} | {(server.sid, other) for other in others if outbound}
    yield from nemesis.block(links, seconds)


@fault(2)
def cut_link(nemesis: Nemesis) -> Pauses:
    """Partitions two servers from each other, while the rest reach both."""
    seconds = nemesis.duration()
    one, other = (server.sid for server in nemesis.random.sample(nemesis.ensemble.participants(), 2))
    one_way = nemesis.random.random() < 0.4
    yield from nemesis.block({(one, other)} if one_way else {(one, other), (other, one)}, seconds)


@fault(1)
def cut_clients(nemesis: Nemesis) -> Pauses:
    server, seconds = nemesis.victim(), nemesis.duration()
    inbound, outbound = (CLIENTS, server.sid), (server.sid, CLIENTS)
    yield from nemesis.block(nemesis.random.choice([{inbound}, {outbound}, {inbound, outbound}]), seconds)


@fault(2)
def lose_packets(nemesis: Nemesis) -> Pauses:
    fraction, seconds = nemesis.random.choice([0.02, 0.1, 0.3]), nemesis.duration() * 1.5
    sids = nemesis.victim_or_all()
    nemesis.log(f"dropping {fraction:.0%} of the packets to {sids} for {seconds:.1f} s")
    nemesis.network.loss = dict.fromkeys(sids, fraction)
    nemesis.network.apply()
    yield seconds
    nemesis.network.loss = {}
    nemesis.network.apply()


@fault(2)
def delay_packets(nemesis: Nemesis) -> Pauses:
    delay, jitter = nemesis.random.choice([(20, 0), (20, 20), (100, 50), (400, 300)])
    seconds = nemesis.duration() * 1.5
    sids = nemesis.victim_or_all()
    nemesis.log(f"delaying the packets from {sids} by {delay} +/- {jitter} ms for {seconds:.1f} s")
    nemesis.network.delay = dict.fromkeys(sids, (delay, jitter))
    nemesis.network.apply()
    yield seconds
    nemesis.network.delay = {}
    nemesis.network.apply()


@fault(2)
def slow_disk(nemesis: Nemesis) -> Pauses:
    server, slow_ms, seconds = nemesis.victim(), nemesis.random.choice([30, 200, 1000]), nemesis.duration() * 1.5
    nemesis.log(f"delaying every fsync of {server} by {slow_ms} ms for {seconds:.1f} s")
    server.set_disk_faults(slow_ms=slow_ms)
    yield seconds
    server.set_disk_faults()


@fault(1)
def failing_disk(nemesis: Nemesis) -> Pauses:
    server = nemesis.victim()
    nemesis.log(f"failing every fsync of {server}")
    server.may_exit = True
    server.set_disk_faults(error=errno.EIO)
    yield 1.0
    server.set_disk_faults()
    # The server exits after a failed fsync. Restart it, as a supervisor would.
    yield 0.5
    nemesis.reap()
    nemesis.start(server)


@fault(1)
def full_disk(nemesis: Nemesis) -> Pauses:
    server, seconds = nemesis.victim(), nemesis.duration()
    nemesis.log(f"filling the disk of {server} for {seconds:.1f} s")
    server.may_exit = True
    server.fill_disk()
    yield seconds
    nemesis.reap()
    if nemesis.random.random() < 0.5:  # Restart it on the full disk.
        server.kill()
        nemesis.start(server)
        yield 1.0
        nemesis.reap()
    server.free_disk()
    nemesis.start(server)
