"""A mixed workload that runs during a scenario, and the invariants that must hold afterwards.

Each client is a thread that records which writes were acknowledged and which have an unknown outcome. `finish` compares
those records with the final tree. A write with an unknown outcome may have been applied once, or not at all.
"""

import random
import struct
import threading
import time
import traceback
from collections import Counter, defaultdict

from harness.session import (
    CREATED,
    DATA_CHANGED,
    DELETED,
    EPHEMERAL,
    RECURSIVE,
    SEQUENTIAL,
    Session,
    SessionLost,
    Unknown,
    Violation,
    multi_body,
    set_body,
)
from harness.waiting import PATIENCE, eventually
from harness.wire import BAD_VERSION, CHECK, CREATE, MULTI, SET, Stat, create_body, text

PACE_S = 0.05  # between the steps of a client, so that the trees stay small enough to compare often
DIRECTORIES = ("/counters", "/seq", "/lock", "/events", "/accounts", "/transfers", "/live", "/churn", "/sleepers")


class Client(threading.Thread):
    """Calls `begin` once, then `step` in a loop."""

    timeout_ms = 30_000

    def __init__(self, workload, number):
        super().__init__(name=f"{type(self).__name__.lower()}-{number}", daemon=True)
        self.workload, self.number = workload, number
        self.random = random.Random()
        self.steps, self.idle, self.failure, self.session = 0, False, None, None

    def run(self):
        try:
            self.session = Session(self.workload.ports, self.timeout_ms, first=self.number)
            self.session.connect()
            self.session.ensure(f"/live/{self.name}", self.name.encode(), EPHEMERAL)
            self.begin()
            while not self.workload.stopping:
                if self.workload.paused:
                    self.idle_while_paused()
                    continue
                self.step()
                self.steps += 1
                time.sleep(PACE_S)
        except Exception:
            self.failure = traceback.format_exc()
        finally:
            self.idle = True

    def idle_while_paused(self):
        """Keeps the session alive until the workload resumes."""
        self.idle = True
        last = 0
        while self.workload.paused and not self.workload.stopping:
            if time.monotonic() - last > 1.5:
                self.session.ping()
                last = time.monotonic()
            time.sleep(0.02)
        self.idle = False

    def begin(self):
        pass

    def step(self):
        raise NotImplementedError

    def finish(self, session):
        """Checks the client's records against the final tree, which `session` reads after a sync."""

    def counts(self):
        return ""


class Incrementer(Client):
    """Increments shared counters by compare-and-set. Every version must have exactly one author."""

    COUNTERS = 3

    def begin(self):
        self.seen = [0] * self.COUNTERS
        self.count = self.unknown = 0

    def step(self):
        counter = self.random.randrange(self.COUNTERS)
        path = f"/counters/c{counter}"
        data, stat = self.session.get(path)
        if int(data.split()[0]) != stat.version:
            raise Violation(f"{path} has version {stat.version} and {data}")
        if stat.version < self.seen[counter]:
            raise Violation(f"{self.name} has seen version {self.seen[counter]} of {path}, now {stat.version}")
        self.seen[counter] = stat.version
        wanted = stat.version + 1
        author = f"{wanted} {self.name} {self.steps}"
        try:
            result = self.session.set(path, author.encode(), stat.version)
        except Unknown:
            self.unknown += 1
            with self.workload.lock:
                self.workload.unknown[path, wanted].append(author)
            return
        if result == BAD_VERSION:
            return
        if not isinstance(result, Stat) or result.version != wanted:
            raise Violation(f"{path}: set at version {stat.version} returned {result}")
        self.seen[counter] = wanted
        self.count += 1
        with self.workload.lock:
            self.workload.acknowledged[path, wanted].append(author)
            self.workload.highest[path] = max(self.workload.highest[path], wanted)

    def finish(self, session):
        if self.number:
            return
        with self.workload.lock:
            for counter in range(self.COUNTERS):
                path = f"/counters/c{counter}"
                data, stat = session.get(path)
                for version in range(1, stat.version + 1):
                    acknowledged = self.workload.acknowledged[path, version]
                    if len(acknowledged) > 1:
                        raise Violation(f"version {version} of {path} was acknowledged to all of {acknowledged}")
                    if not acknowledged and not self.workload.unknown[path, version]:
                        raise Violation(f"no client wrote version {version} of {path}")
                if self.workload.highest[path] > stat.version:
                    raise Violation(
                        f"{path} has version {stat.version}, {self.workload.highest[path]} was acknowledged"
                    )
                authors = self.workload.acknowledged[path, stat.version] or self.workload.unknown[path, stat.version]
                if stat.version and data.decode() not in authors:
                    raise Violation(f"{path} has {data}, written by {authors}")

    def counts(self):
        return f"{self.count} increments, {self.unknown} unknown"


class Reader(Client):
    """A read after a sync sees every write that was acknowledged before the sync."""

    def begin(self):
        self.seen = defaultdict(int)

    def step(self):
        path = f"/counters/c{self.random.randrange(Incrementer.COUNTERS)}"
        with self.workload.lock:
            before = self.workload.highest[path]
        reconnects = self.session.reconnects
        self.session.sync(path)
        _, stat = self.session.get(path)
        # A sync only covers reads from the same server.
        port = self.session.port
        if reconnects == self.session.reconnects and stat.version < before and not self.workload.has_weak_sync(port):
            raise Violation(
                f"{path} has version {stat.version} after a sync on port {port}, {before} was acknowledged before it"
            )
        if stat.version < self.seen[path]:
            raise Violation(f"{self.name} has seen version {self.seen[path]} of {path}, now {stat.version}")
        self.seen[path] = stat.version


class Sequencer(Client):
    """Creates sequential znodes with unique data, so that a lost or duplicated create is detected."""

    def begin(self):
        self.acknowledged, self.unknown, self.last = {}, set(), ""

    def step(self):
        data = f"{self.name} {self.steps}"
        try:
            path, stat = self.session.create("/seq/s-", data.encode(), SEQUENTIAL)
        except Unknown:
            self.unknown.add(data)
            return
        if path <= self.last:
            raise Violation(f"{path} was created after {self.last}")
        self.last = path
        self.acknowledged[data] = path, stat.czxid

    def finish(self, session):
        if self.number:
            return
        peers = [client for client in self.workload.clients if isinstance(client, Sequencer)]
        found, previous = defaultdict(list), 0
        for name in session.children("/seq"):
            data, stat = session.get(f"/seq/{name}")
            found[data.decode()].append((f"/seq/{name}", stat.czxid))
            if stat.czxid <= previous:
                raise Violation(f"/seq/{name} was created at {stat.czxid:#x}, the one before it at {previous:#x}")
            previous = stat.czxid
        for client in peers:
            for data, position in client.acknowledged.items():
                if found.pop(data, []) != [position]:
                    raise Violation(f"{data!r} was acknowledged as {position}, but the tree has {found[data]}")
            for data in client.unknown:
                if len(found.pop(data, [])) > 1:
                    raise Violation(f"{data!r} was created twice")
        if found:
            raise Violation(f"no client created {dict(found)}")

    def counts(self):
        return f"{len(self.acknowledged)} sequential znodes, {len(self.unknown)} unknown"


class Locker(Client):
    """The lock recipe. The holder changes /holder from "free" to its own token and back."""

    def begin(self):
        self.held = 0

    def step(self):
        token = f"{self.name}-{self.steps}-"
        mine = self.enqueue(token)
        self.wait_for_lock(mine)
        self.swap_holder(b"free", token.encode())
        self.swap_holder(token.encode(), b"free")
        self.release(mine)
        self.held += 1

    def enqueue(self, token):
        try:
            return self.session.create(f"/lock/{token}", b"", EPHEMERAL | SEQUENTIAL)[0].rsplit("/", 1)[1]
        except Unknown:
            # The new server may not have applied the create yet.
            self.session.sync("/lock")
            found = [name for name in self.session.children("/lock") if name.startswith(token)]
            if len(found) > 1:
                raise Violation(f"one create produced {found}") from None
            return found[0] if found else self.enqueue(token)

    def wait_for_lock(self, mine):
        number = lambda name: name[-10:]
        deadline = time.monotonic() + PATIENCE
        while True:
            names = sorted(self.session.children("/lock"), key=number)
            if mine not in names:
                raise Violation(f"/lock/{mine} of a live session is gone")
            if names[0] == mine:
                return
            before = names[names.index(mine) - 1]
            if self.session.exists(f"/lock/{before}", watch=True):
                # The watch is lost with the connection, so poll as well.
                self.session.wait_events(1.0)
                self.session.take_events()
            if time.monotonic() > deadline:
                raise Violation(f"/lock/{mine} waits for {names}")

    def swap_holder(self, old, new):
        """Changes /holder, which no other client may touch while this one holds the lock."""
        while True:
            data, stat = self.session.get("/holder")
            if data == new:
                return  # The write whose response was lost has been applied.
            if data != old:
                raise Violation(f"{self.name} holds the lock, but /holder is {data}, expected {old}")
            try:
                result = self.session.set("/holder", new, stat.version)
            except Unknown:
                self.session.sync("/holder")
                continue
            if isinstance(result, Stat):
                return
            raise Violation(f"{self.name} holds the lock, but another client changed /holder ({result})")

    def release(self, mine):
        while True:
            try:
                self.session.delete(f"/lock/{mine}")
                return
            except Unknown:
                pass

    def finish(self, session):
        if not self.number:
            data, _ = session.get("/holder")
            if data != b"free":
                raise Violation(f"/holder is still {data}")
            if session.children("/lock"):
                raise Violation(f"lock znodes remain: {session.children('/lock')}")

    def counts(self):
        return f"lock held {self.held} times"


class Emitter(Client):
    """Creates and deletes znodes of unique names, for the watchers."""

    def begin(self):
        self.changes = []  # (zxid, kind, path) of the acknowledged ones

    def step(self):
        path = f"/events/{self.name}-{self.steps}"
        try:
            _, stat = self.session.create(path)
            self.changes.append((stat.czxid, CREATED, path))
            if self.session.delete(path) == 0:
                self.changes.append((self.session.last_zxid, DELETED, path))
        except Unknown:
            pass

    def counts(self):
        return f"{len(self.changes)} changes watched"


class Watcher(Client):
    """A persistent recursive watch reports each change once and in order, for as long as a connection lasts."""

    def begin(self):
        self.connections = []  # [first zxid, last zxid, events] of each connection
        self.session.watch("/events", RECURSIVE)
        self.session.on_connect.append(self.connected)
        self.connected()
        self.seen = 0

    def connected(self):
        self.fresh = True

    def step(self):
        reconnects = self.session.reconnects
        self.session.get("/events")
        if self.fresh:
            if reconnects == self.session.reconnects:
                # The watch was set before that response, so it covers every later change.
                self.session.take_events()
                self.connections.append([self.session.last_zxid, self.session.last_zxid, []])
                self.fresh = False
            return
        if reconnects == self.session.reconnects:
            connection = self.connections[-1]
            connection[2] += self.session.take_events()
            connection[1] = self.session.last_zxid

    def finish(self, session):
        changes = sorted(
            change for client in self.workload.clients if isinstance(client, Emitter) for change in client.changes
        )
        for begin, end, events in self.connections:
            repeated = [event for event, count in Counter(event[:2] for event in events).items() if count > 1]
            if repeated:
                raise Violation(f"duplicate events: {repeated[:5]}")
            positions = {event[:2]: position for position, event in enumerate(events)}
            last = -1
            for zxid, kind, path in changes:
                if not begin < zxid <= end:
                    continue
                position = positions.get((kind, path))
                if position is None:
                    raise Violation(
                        f"no event {kind} of {path} at {zxid:#x}, on a connection from {begin:#x} to {end:#x}"
                    )
                if position < last:
                    raise Violation(f"event {kind} of {path} at {zxid:#x} is out of order")
                if events[position][2] not in (-1, zxid):
                    raise Violation(f"event {kind} of {path} has zxid {events[position][2]:#x}, expected {zxid:#x}")
                last = position
                self.seen += 1

    def counts(self):
        return f"{self.seen} events on {len(self.connections)} connections"


class OneShot(Client):
    """A one-time data watch that is set again after each event. The client must learn the final version."""

    path = "/counters/c0"

    def begin(self):
        self.version, self.events = -1, 0
        self.set_watch()

    def set_watch(self):
        while True:
            reconnects = self.session.reconnects
            _, stat = self.session.get(self.path, watch=True)
            # Events before the response belong to an earlier watch, set on a connection that was lost.
            self.session.take_events()
            if reconnects == self.session.reconnects:
                break
        self.version = stat.version
        # After a reconnect, setWatches restores the watch relative to the last zxid that the client saw.
        self.session.watched = [(self.path, "data")]

    def step(self):
        self.session.wait_events(0.5)
        events = self.session.take_events()
        if events:
            if [event[:2] for event in events] != [(DATA_CHANGED, self.path)]:
                raise Violation(f"the data watch on {self.path} delivered {events}")
            self.session.watched = []
            self.events += 1
            before = self.version
            self.set_watch()
            if self.version <= before:
                raise Violation(f"an event for {self.path}, whose version went from {before} to {self.version}")

    def finish(self, session):
        _, stat = session.get(self.path)
        deadline = time.monotonic() + PATIENCE
        while self.version < stat.version:
            self.step()
            if time.monotonic() > deadline:
                raise Violation(f"{self.path} has version {stat.version}, but no event followed version {self.version}")

    def counts(self):
        return f"{self.events} one-time events"


class Banker(Client):
    """Transfers amounts between accounts with multi, which must be atomic."""

    ACCOUNTS, START = 6, 1000

    def begin(self):
        self.acknowledged, self.unknown = {}, set()

    def step(self):
        source, target = self.random.sample(range(self.ACCOUNTS), 2)
        amount = self.random.randrange(1, 10)
        have, have_stat = self.session.get(f"/accounts/a{source}")
        other, other_stat = self.session.get(f"/accounts/a{target}")
        receipt = f"/transfers/{self.name}-{self.steps}"
        parts = [
            (SET, set_body(f"/accounts/a{source}", str(int(have) - amount).encode(), have_stat.version)),
            # Not create2: Debian's 3.8.0 loses multis that contain it.
            (CREATE, create_body(receipt, f"{source} {target} {amount}".encode(), 0)),
            (SET, set_body(f"/accounts/a{target}", str(int(other) + amount).encode(), other_stat.version)),
        ]
        if self.random.random() < 0.1:
            # The last operation fails, and must roll back the others.
            parts.append((CHECK, text("/accounts/a0") + struct.pack(">i", 1_000_000)))
        try:
            error, reply = self.session.write(MULTI, multi_body(parts))
        except Unknown:
            if len(parts) == 3:
                self.unknown.add(receipt)
            return
        opcode, _, _ = reply.take(">ibi")
        if opcode != -1:
            if error:
                raise Violation(f"a successful multi has error {error}")
            if len(parts) > 3:
                raise Violation("a multi with a failing check was applied")
            self.acknowledged[receipt] = self.session.last_zxid

    def finish(self, session):
        if self.number:
            return
        peers = [client for client in self.workload.clients if isinstance(client, Banker)]
        receipts = {f"/transfers/{name}": session.get(f"/transfers/{name}") for name in session.children("/transfers")}
        for client in peers:
            for receipt, zxid in client.acknowledged.items():
                if receipt not in receipts or receipts[receipt][1].czxid != zxid:
                    raise Violation(
                        f"{receipt} was acknowledged at {zxid:#x}, but the tree has {receipts.get(receipt)}"
                    )
        allowed = {receipt for client in peers for receipt in (*client.acknowledged, *client.unknown)}
        if set(receipts) - allowed:
            raise Violation(f"rejected transfers were applied: {sorted(set(receipts) - allowed)[:5]}")
        balances, versions = [self.START] * self.ACCOUNTS, [0] * self.ACCOUNTS
        for data, _ in receipts.values():
            source, target, amount = map(int, data.split())
            balances[source] -= amount
            balances[target] += amount
            versions[source] += 1
            versions[target] += 1
        for account in range(self.ACCOUNTS):
            data, stat = session.get(f"/accounts/a{account}")
            if (int(data), stat.version) != (balances[account], versions[account]):
                raise Violation(
                    f"account {account}: {data} at version {stat.version}, but the transfers give "
                    f"{balances[account]} at {versions[account]}"
                )

    def counts(self):
        return f"{len(self.acknowledged)} multis, {len(self.unknown)} unknown"


class SessionChurn(Client):
    """Opens short sessions with an ephemeral znode each, and closes or abandons them. The znodes must disappear."""

    def begin(self):
        self.closed, self.abandoned = [], 0

    def step(self):
        # The client's main session is otherwise idle.
        self.session.ping()
        session = Session(self.workload.ports, 1500, first=self.random.randrange(99))
        # A session this short may legitimately expire while servers are down.
        try:
            session.connect()
            try:
                path, stat = session.create("/churn/v-", b"", EPHEMERAL | SEQUENTIAL)
            except Unknown:
                self.abandoned += 1
                return
            if stat.owner != session.id:
                raise Violation(f"{path} belongs to {stat.owner:#x}, not {session.id:#x}")
            if self.random.random() < 0.7 and session.close():
                self.closed.append((path, stat.czxid))
            else:
                self.abandoned += 1
        except SessionLost:
            self.abandoned += 1
        finally:
            session.lose()
        time.sleep(0.05)

    def finish(self, session):
        names = {f"/churn/{name}" for name in session.children("/churn")}
        kept = [path for path, _ in self.closed if path in names]
        if kept:
            raise Violation(f"{kept[:5]} outlived their closed sessions")
        eventually(
            lambda: f"abandoned sessions to expire: {session.children('/churn')}",
            lambda: not session.children("/churn"),
        )

    def counts(self):
        return f"{len(self.closed)} sessions closed, {self.abandoned} abandoned"


class Sleeper(Client):
    """A session that is disconnected most of the time, but reconnects before its timeout. Its znode must survive."""

    timeout_ms = 50_000

    def begin(self):
        self.session.ensure("/sleepers/here", b"", EPHEMERAL)
        self.reconnects = 0

    def idle_while_paused(self):
        self.step()
        super().idle_while_paused()

    def step(self):
        stat = self.session.exists("/sleepers/here")
        if stat is None or stat.owner != self.session.id:
            raise Violation(f"lost the ephemeral znode of session {self.session.id:#x}: {stat}")
        self.session.lose()
        self.reconnects += 1
        until = time.monotonic() + 3
        while time.monotonic() < until and not self.workload.stopping and not self.workload.paused:
            time.sleep(0.05)

    def counts(self):
        return f"{self.reconnects} reconnects"


class Workload:
    """All clients. They connect to the servers that `ports()` currently returns."""

    CLIENTS = {
        Incrementer: 3,
        Reader: 2,
        Sequencer: 2,
        Locker: 2,
        Emitter: 1,
        Watcher: 2,
        OneShot: 1,
        Banker: 2,
        SessionChurn: 1,
        Sleeper: 1,
    }

    def __init__(self, ports, has_weak_sync):
        """`has_weak_sync(port)` is true if a read after a sync on that server may miss an acknowledged write."""
        self.ports, self.has_weak_sync = ports, has_weak_sync
        self.lock = threading.Lock()
        self.acknowledged, self.unknown, self.highest = defaultdict(list), defaultdict(list), defaultdict(int)
        self.stopping = self.paused = False
        self.clients = [cls(self, number) for cls, count in self.CLIENTS.items() for number in range(count)]

    def start(self):
        session = Session(self.ports)
        for path in DIRECTORIES:
            session.ensure(path)
        session.ensure("/holder", b"free")
        for counter in range(Incrementer.COUNTERS):
            session.ensure(f"/counters/c{counter}", b"0")
        for account in range(Banker.ACCOUNTS):
            session.ensure(f"/accounts/a{account}", str(Banker.START).encode())
        session.close()
        for client in self.clients:
            client.start()
        self.progress(1)
        return self

    def raise_failures(self):
        failures = [f"{client.name}: {client.failure}" for client in self.clients if client.failure]
        if failures:
            raise AssertionError("\n".join(failures))

    def progress(self, steps):
        """Waits until each client has made that many more steps."""
        self.raise_failures()
        wanted = {
            client: client.steps + steps
            for client in self.clients
            if not isinstance(client, (Sleeper, OneShot, Locker))
        }

        def slow():
            self.raise_failures()
            return [client.name for client, count in wanted.items() if client.steps < count]

        eventually(lambda: f"progress of {', '.join(slow())}", lambda: not slow())

    def pause(self):
        """Waits until no client has an outstanding request. The sessions stay alive."""
        self.paused = True

        def busy():
            self.raise_failures()
            return [client.name for client in self.clients if not client.idle]

        eventually(lambda: f"{', '.join(busy())} to pause", lambda: not busy())

    def resume(self):
        self.paused = False
        self.progress(1)

    def abort(self):
        """Stops the clients without any check, and prints their failures, which may explain a failed test."""
        self.stopping = True
        for client in self.clients:
            if client.failure:
                print(f"{client.name}: {client.failure}")

    def finish(self):
        """Stops the clients and checks their invariants."""
        self.stopping = True
        self.paused = False
        for client in self.clients:
            client.join(PATIENCE)
            assert not client.is_alive(), f"{client.name} did not stop"
        self.raise_failures()
        session = Session(self.ports)
        session.connect()
        session.sync()
        for client in self.clients:
            stat = session.exists(f"/live/{client.name}")
            assert stat and stat.owner == client.session.id, f"{client.name} lost its ephemeral znode"
        for client in self.clients:
            client.finish(session)
        for client in self.clients:
            if client.session.close():
                session.sync()
                assert not session.exists(f"/live/{client.name}"), f"the znode of {client.name} outlived its session"
        session.close()

    def report(self):
        return "\n".join(f"{client.name}: {counts}" for client in self.clients if (counts := client.counts()))
