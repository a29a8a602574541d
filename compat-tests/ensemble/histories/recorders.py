"""Clients that record their requests and responses in a `History`, for the checkers."""

import random
import threading
import time
import traceback

from harness.session import (
    CREATED,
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
from harness.wire import BAD_VERSION, MULTI, SET, Lost, Stat

SYSTEM_ERROR = -1
ERROR_RESULT = -1  # the opcode of each result of a failed multi
DIRECTORIES = ("/r", "/q", "/lock", "/e", "/w", "/m")
OPERATIONS_PER_KEY = 120
READ_TIMEOUT_S = 1.0  # then a client tries another server


class Tracked(Session):
    """A session that records when it sent the last request that got a response."""

    patience_s = 3600  # The round decides how long an outage may last.

    def __init__(self, workload, timeout_ms):
        super().__init__(workload.addresses, timeout_ms, first=workload.random.randrange(99))
        self.read_timeout_s = READ_TIMEOUT_S
        self.last_heard = None
        self.earlier_events = []  # from lost connections

    def lose(self):
        self.earlier_events += super().take_events()
        super().lose()

    def take_events(self):
        events, self.earlier_events = self.earlier_events + super().take_events(), []
        return events

    def connect_to(self, port):
        begun = time.monotonic()
        super().connect_to(port)
        self.last_heard = begun

    def attempt(self, opcode, body):
        if self.connection is None:
            self.connect()
        begun = time.monotonic()
        error, reply = super().attempt(opcode, body)
        if error == SYSTEM_ERROR:
            # The server's disk is full.
            time.sleep(0.1)
            raise Lost("refused")
        self.last_heard = begun
        return error, reply


class Client(threading.Thread):
    """Calls `begin` with a new session, then `step` in a loop. Records an expired session and opens the next."""

    timeout_ms = 20_000
    pace_s = 0.01
    session_class = Tracked

    def __init__(self, workload, number):
        super().__init__(name=f"{type(self).__name__.lower()}-{number}", daemon=True)
        self.workload, self.number = workload, number
        self.random = random.Random(f"{workload.seed}/{self.name}")
        self.steps, self.failure, self.session, self.last_step = 0, None, None, time.monotonic()

    def run(self):
        try:
            while not self.workload.stopping:
                self.open()
                try:
                    self.begin()
                    while not self.workload.stopping:
                        self.step()
                        self.steps += 1
                        self.last_step = time.monotonic()
                        time.sleep(self.pace_s)
                except SessionLost:
                    self.record_expiry(self.session)
        except Exception:
            self.failure = traceback.format_exc()

    def open(self):
        """A new session, with an ephemeral znode of its own."""
        while True:
            self.session = self.session_class(self.workload, self.timeout_ms)
            try:
                self.session.connect()
                self.create_ephemeral(self.session)
                return
            except SessionLost:
                self.record_expiry(self.session)

    def create_ephemeral(self, session):
        begun = time.monotonic()
        path = None
        try:
            path, stat = session.create("/e/n-", self.name.encode(), EPHEMERAL | SEQUENTIAL)
        except Unknown:
            pass
        self.record("ephemeral", begun, path is not None, session, path=path, timeout=session.session.timeout / 1000)

    def record_expiry(self, session):
        self.workload.history.add(
            client=self.name,
            session=session.id,
            op="lost",
            t0=session.last_heard,
            t1=time.monotonic(),
            timeout=session.session.timeout / 1000,
        )
        session.lose()

    def record(self, op, begun, answered, session=None, **more):
        session = session or self.session
        return self.workload.history.add(
            client=self.name, session=session.id, op=op, t0=begun, t1=time.monotonic() if answered else None, **more
        )

    def begin(self):
        pass

    def step(self):
        raise NotImplementedError

    def synced(self, read):
        """Syncs and reads. Returns (start time, result), or None if the sync does not cover the read."""
        begun, reconnects = time.monotonic(), self.session.reconnects
        self.session.sync()
        result = read()
        covered = reconnects == self.session.reconnects and self.workload.has_strong_sync(self.session.port)
        return (begun, result) if covered else None


class Register(Client):
    """Writes, compare-and-sets and reads shared keys."""

    def begin(self):
        self.version = {}

    def step(self):
        key = f"/r/k{self.workload.operations // OPERATIONS_PER_KEY}-{self.random.randrange(2)}"
        self.workload.operations += 1
        if key not in self.version:
            self.session.ensure(key)
            self.version[key] = 0
        kind = self.random.choice(["write", "write", "cas", "cas", "read", "read", "get"])
        if kind == "read":
            found = self.synced(lambda: self.session.get(key))
            if found:
                begun, (data, stat) = found
                self.version[key] = stat.version
                self.record(
                    "read", begun, True, key=key, value=data.decode(), version=stat.version, zxid=self.session.last_zxid
                )
            return
        begun = time.monotonic()
        if kind == "get":
            data, stat = self.session.get(key)
            self.record(
                "get", begun, True, key=key, value=data.decode(), version=stat.version, zxid=self.session.last_zxid
            )
            return
        value = f"{self.name}.{self.steps}.{self.session.id:x}"
        expected = self.version[key] if kind == "cas" else -1
        result = None
        try:
            result = self.session.set(key, value.encode(), expected)
        except Unknown:
            pass
        version = result.version if isinstance(result, Stat) else None
        if version is not None:
            self.version[key] = version
        self.record(
            "set",
            begun,
            result is not None,
            key=key,
            value=value,
            expected=expected,
            version=version,
            refused=result == BAD_VERSION,
            zxid=self.session.last_zxid if result is not None else None,
        )


class MovingRegister(Register):
    """Often takes its session to another server, which may not have applied yet what the session has seen."""

    def step(self):
        super().step()
        if self.random.random() < 0.3:
            self.session.lose()
            self.session.turn += self.random.randrange(2)
            self.session.connect()


class Sequencer(Client):
    """Creates sequential znodes, each with unique data."""

    def step(self):
        data = f"{self.name}.{self.steps}.{self.session.id:x}"
        begun = time.monotonic()
        path = czxid = None
        try:
            path, stat = self.session.create("/q/s-", data.encode(), SEQUENTIAL)
            czxid = stat.czxid
        except Unknown:
            pass
        self.record("sequence", begun, path is not None, path=path, data=data, zxid=czxid)
        time.sleep(0.02)


class Locker(Client):
    """The lock recipe. The holder writes the czxid of its lock znode as a fencing token."""

    def step(self):
        token = f"{self.name}-{self.session.id:x}-{self.steps}-"
        znode = self.enqueue(token)
        if not self.wait_for_lock(znode):
            return
        fence = self.session.exists(f"/lock/{znode}").czxid
        begun = time.monotonic()
        for _ in range(2):
            self.write(fence)
        data, stat = self.session.get("/fence")
        self.record("fence", begun, True, fence=fence, seen=int(data), zxid=stat.mzxid)
        self.record("hold", begun, True, fence=fence, znode=znode)
        self.release(znode)

    def write(self, fence):
        while True:
            begun = time.monotonic()
            try:
                stat = self.session.set("/fence", str(fence).encode())
                self.record("fence", begun, True, fence=fence, seen=None, zxid=stat.mzxid)
                return
            except Unknown:
                pass

    def enqueue(self, token):
        while True:
            try:
                return self.session.create(f"/lock/{token}", b"", EPHEMERAL | SEQUENTIAL)[0].rsplit("/", 1)[1]
            except Unknown:
                self.session.sync()
                found = [name for name in self.session.children("/lock") if name.startswith(token)]
                if found:
                    return found[0]

    def wait_for_lock(self, znode):
        """Returns False if the workload stops first."""
        number = lambda name: name[-10:]
        while True:
            names = sorted(self.session.children("/lock"), key=number)
            if znode not in names:
                raise Violation(f"/lock/{znode} of the live session {self.session.id:#x} is gone")
            if names[0] == znode:
                return True
            if self.workload.stopping:
                self.release(znode)
                return False
            if self.session.exists(f"/lock/{names[names.index(znode) - 1]}", watch=True):
                self.session.wait_events(0.5)
                self.session.take_events()

    def release(self, znode):
        while True:
            try:
                self.session.delete(f"/lock/{znode}")
                return
            except Unknown:
                pass


class SessionChurn(Client):
    """Opens short sessions with an ephemeral znode each, and closes or abandons them."""

    def step(self):
        session = Tracked(self.workload, 4000)
        try:
            session.connect()
            self.create_ephemeral(session)
            until = time.monotonic() + self.random.random()
            while time.monotonic() < until:
                session.ping()
                time.sleep(0.1)
            if self.random.random() < 0.6:
                begun = time.monotonic()
                self.record("close", begun, session.close(), session)
            else:
                self.workload.history.add(
                    client=self.name, session=session.id, op="abandon", t0=session.last_heard, t1=time.monotonic()
                )
        except SessionLost:
            self.record_expiry(session)
        finally:
            session.lose()
        self.session.ping()
        time.sleep(0.2)


class EphemeralLister(Client):
    """Lists the ephemeral znodes."""

    def step(self):
        found = self.synced(lambda: self.session.children("/e"))
        if found:
            self.record("list", found[0], True, names=found[1], zxid=self.session.last_zxid)
        time.sleep(0.1)


class Emitter(Client):
    """Creates and deletes znodes of unique names, for the watchers."""

    def step(self):
        path = f"/w/{self.name}.{self.steps}.{self.session.id:x}"
        for kind in (CREATED, DELETED):
            begun, zxid = time.monotonic(), None
            try:
                result = self.session.create(path) if kind == CREATED else self.session.delete(path)
                if not isinstance(result, int) or result == 0:
                    zxid = self.session.last_zxid
            except Unknown:
                pass
            self.record("change", begun, zxid is not None, kind=kind, path=path, zxid=zxid)


class Streaming(Tracked):
    """Records the events and responses of each connection in the order of their arrival."""

    def connect_to(self, port):
        self.stream = []
        super().connect_to(port)
        self.connection.event = self.event
        self.reply()

    def event(self, reply, zxid):
        kind, _state = reply.take(">ii")
        path = reply.text()
        self.connection.events.append((kind, path, zxid))
        self.stream.append(["event", kind, path, zxid])

    def reply(self):
        self.stream.append(["reply", self.last_zxid])

    def attempt(self, opcode, body):
        result = super().attempt(opcode, body)
        self.reply()
        return result


class Watcher(Client):
    """A persistent recursive watch. A span, the events and responses of one connection, is one record."""

    pace_s = 0.05
    session_class = Streaming

    def begin(self):
        self.watch()

    def watch(self):
        """Sets the watch. The span begins with the next response on the same connection."""
        self.seen = None
        while self.seen != self.session.reconnects:
            self.session.watch("/w", RECURSIVE)
            self.session.watched.clear()
            self.seen = self.session.reconnects
            self.session.stream.clear()
            self.session.get("/w")
        stream = self.session.stream
        while stream[0][0] == "event":
            stream.pop(0)

    def step(self):
        stream = self.session.stream
        self.session.get("/w")
        if self.session.reconnects != self.seen:
            self.record_span(stream)
            self.watch()
        elif len(stream) > 2000:
            self.record_span(stream)
            # The next span begins with the response that ends this one.
            stream[:] = [["reply", self.session.last_zxid]]

    def record_span(self, stream):
        # Events after the last response cannot be checked.
        last = max((at for at, entry in enumerate(stream) if entry[0] == "reply"), default=-1)
        self.record("span", time.monotonic(), True, stream=stream[: last + 1])

    def run(self):
        super().run()
        if self.failure is None and self.session.reconnects == self.seen:
            self.record_span(self.session.stream)


class OneShot(Client):
    """A one-time data watch that is set again after each event. A read must not overtake the event."""

    path = "/fence"

    def begin(self):
        self.arm()

    def arm(self):
        while True:
            begun, reconnects = time.monotonic(), self.session.reconnects
            self.session.watched = []
            _, stat = self.session.get(self.path, watch=True)
            # Events before the response belong to an earlier watch.
            self.session.take_events()
            if reconnects == self.session.reconnects:
                break
        # After a reconnect, setWatches restores the watch relative to the last zxid that the client saw.
        self.session.watched = [(self.path, "data")]
        self.armed = self.record("arm", begun, True, version=stat.version, zxid=self.session.last_zxid)

    def step(self):
        if self.random.random() < 0.5:
            self.session.wait_events(0.3)
        begun, reconnects = time.monotonic(), self.session.reconnects
        _, stat = self.session.get(self.path)
        if reconnects == self.session.reconnects:
            events = [event[:2] for event in self.session.take_events()]
            self.record("watched", begun, True, armed=self.armed["version"], events=events, version=stat.version)
            if events:
                self.arm()


class Pair(Client):
    """Two znodes that are only ever written together, and read one after the other."""

    def step(self):
        begun = time.monotonic()
        if self.random.random() < 0.5:
            value = f"{self.name}.{self.steps}.{self.session.id:x}".encode()
            parts = [(SET, set_body("/m/a", value, -1)), (SET, set_body("/m/b", value, -1))]
            answered = True
            try:
                _, reply = self.session.write(MULTI, multi_body(parts))
                kind, _, _ = reply.take(">i?i")
                if kind == ERROR_RESULT:
                    # The server's disk is full.
                    time.sleep(0.1)
                    return
            except Unknown:
                answered = False
            self.record(
                "both", begun, answered, value=value.decode(), zxid=self.session.last_zxid if answered else None
            )
            return
        (a, a_stat), (b, b_stat) = self.session.get("/m/a"), self.session.get("/m/b")
        self.record(
            "pair",
            begun,
            True,
            a=[a.decode(), a_stat.mzxid, a_stat.version],
            b=[b.decode(), b_stat.mzxid, b_stat.version],
        )


class Workload:
    CLIENTS = {
        Register: 4,
        MovingRegister: 2,
        Sequencer: 2,
        Locker: 3,
        SessionChurn: 2,
        EphemeralLister: 1,
        Emitter: 1,
        Watcher: 2,
        OneShot: 1,
        Pair: 2,
    }

    def __init__(self, addresses, history, seed, has_strong_sync):
        """`has_strong_sync(address)` is true if a read after a sync on that server sees all acknowledged writes."""
        self.addresses, self.history, self.seed, self.has_strong_sync = addresses, history, seed, has_strong_sync
        self.random = random.Random(f"{seed}/workload")
        self.operations = 0
        self.stopping = False
        self.clients = [cls(self, number) for cls, count in self.CLIENTS.items() for number in range(count)]

    def start(self):
        session = Session(self.addresses)
        for path in DIRECTORIES:
            session.ensure(path)
        for path in ("/m/a", "/m/b"):
            session.ensure(path)
        session.ensure("/fence", b"0")
        session.close()
        for client in self.clients:
            client.start()

    def raise_failures(self):
        failures = [f"{client.name}: {client.failure}" for client in self.clients if client.failure]
        assert not failures, "\n".join(failures)

    def stalled_since(self, since):
        return [client.name for client in self.clients if client.last_step < since]

    def stop(self, patience_s):
        """Stops the clients, and leaves their sessions open."""
        self.stopping = True
        deadline = time.monotonic() + patience_s
        for client in self.clients:
            client.join(max(0.0, deadline - time.monotonic()))
        self.raise_failures()
        stuck = [client.name for client in self.clients if client.is_alive()]
        assert not stuck, f"{stuck} did not stop"
