"""Clients that record their requests and responses in a `History`, for the checkers."""

import contextlib
import itertools
import random
import threading
import time
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ensemble.histories.history import Record
from harness.session import (
    CREATED,
    DATA_CHANGED,
    DELETED,
    EPHEMERAL,
    RECURSIVE,
    SEQUENTIAL,
    Event,
    Session,
    SessionLost,
    Unknown,
    Violation,
    multi_body,
    set_body,
)
from harness.types import Json, required
from harness.waiting import eventually
from harness.wire import BAD_VERSION, MULTI, SET, Address, Lost, Response, Stat

if TYPE_CHECKING:
    from ensemble.workload import Workload

SYSTEM_ERROR = -1
ERROR_RESULT = -1  # the opcode of each result of a failed multi
FREE = b"0"  # in /fence while nobody holds the lock
OPERATIONS_PER_KEY = 120


class Tracked(Session):
    """A session that records when it sent the last request that got a response."""

    def __init__(self, workload: Workload, timeout_ms: int, first: int) -> None:
        super().__init__(workload.addresses, timeout_ms, first)
        self.has_nemesis = workload.profile.has_nemesis
        if self.has_nemesis:
            self.patience_s = 3600  # The round decides how long an outage may last.
            self.read_timeout_s = workload.profile.read_timeout_s
        self.extra_back_off_s = workload.profile.extra_back_off_s
        self.last_heard: float | None = None
        self.earlier_events: list[Event] = []  # from lost connections

    def back_off(self) -> None:
        super().back_off()
        time.sleep(self.extra_back_off_s)

    def lose(self) -> None:
        self.earlier_events += super().take_events()
        super().lose()

    def take_events(self) -> list[Event]:
        events, self.earlier_events = self.earlier_events + super().take_events(), []
        return events

    def connect_to(self, port: Address) -> None:
        begun = time.monotonic()
        super().connect_to(port)
        self.last_heard = begun

    def attempt(self, opcode: int, body: bytes) -> Response:
        if self.connection is None:
            self.connect()
        begun = time.monotonic()
        error, reply = super().attempt(opcode, body)
        if error == SYSTEM_ERROR and self.has_nemesis:
            # The server's disk is full.
            time.sleep(0.1)
            raise Lost("refused")
        self.last_heard = begun
        return error, reply

    def create_sequential(self, prefix: str, data: bytes, flags: int = 0) -> tuple[str, Stat]:
        """Creates a znode below an existing parent, which can fail only with `Unknown`."""
        result = self.create(prefix, data, flags | SEQUENTIAL)
        if isinstance(result, int):
            raise Violation(f"create {prefix}: error {result}")
        return result


class Client(threading.Thread):
    """Calls `begin` with a new session, then `step` in a loop. Under a nemesis, replaces a session that expires."""

    # By default those of the profile.
    timeout_ms: int | None = None
    pace_s: float | None = None
    session_class: type[Tracked] = Tracked
    session: Tracked  # from the first `open` on

    def __init__(self, workload: Workload, number: int) -> None:
        super().__init__(name=f"{type(self).__name__.lower()}-{number}", daemon=True)
        self.workload, self.profile, self.number = workload, workload.profile, number
        self.random = random.Random(f"{workload.seed}/{self.name}")
        self.steps, self.last_step = 0, time.monotonic()
        self.failure: str | None = None
        self.idle = False

    def run(self) -> None:
        try:
            while not self.workload.stopping:
                try:
                    self.open()
                    self.begin()
                    self.loop()
                except SessionLost:
                    if not self.profile.has_nemesis:
                        raise
                    self.record_expiry(self.session)
        except Exception:
            self.failure = traceback.format_exc()
        finally:
            self.idle = True

    def open(self) -> None:
        """A new session, with an ephemeral znode of its own."""
        first = self.random.randrange(99) if self.profile.has_nemesis else self.number
        self.session = self.session_class(self.workload, self.timeout_ms or self.profile.session_ms, first)
        self.session.connect()
        self.ephemeral = None
        while not self.ephemeral:
            self.ephemeral = self.create_ephemeral(self.session)

    def loop(self) -> None:
        while not self.workload.stopping:
            if self.workload.paused:
                self.idle_while_paused()
                continue
            self.step()
            self.steps += 1
            self.last_step = time.monotonic()
            time.sleep(self.pace_s or self.profile.pace_s)

    def idle_while_paused(self) -> None:
        """Keeps the session alive until the workload resumes."""
        self.idle = True
        last = 0
        while self.workload.paused and not self.workload.stopping:
            if time.monotonic() - last > 1.5:
                self.session.ping()
                last = time.monotonic()
            time.sleep(0.02)
        self.idle = False

    def create_ephemeral(self, session: Tracked) -> str | None:
        """Returns the path, or None if the outcome is unknown."""
        begun = time.monotonic()
        path = None
        with contextlib.suppress(Unknown):
            path, stat = session.create_sequential("/e/n-", self.name.encode(), EPHEMERAL)
            if stat.owner != session.id:
                raise Violation(f"{path} belongs to {stat.owner:#x}, not {session.id:#x}")
        self.record(
            "ephemeral", begun, path is not None, session, path=path, timeout=required(session.session).timeout / 1000
        )
        return path

    def has_survived(self) -> bool:
        """Whether the session of the stopped client can still write."""

        def write() -> Stat | int | None:
            with contextlib.suppress(Unknown):
                return self.session.set("/e", self.name.encode())

        try:
            self.session.sync()
            eventually(f"a write of {self.name}", write)
        except SessionLost:
            if not self.profile.has_nemesis:
                raise
            self.record_expiry(self.session)
            return False
        self.record("usable", self.session.last_heard, True)
        return True

    def record_expiry(self, session: Tracked) -> None:
        self.workload.history.add(
            client=self.name,
            session=session.id,
            op="lost",
            t0=session.last_heard,
            t1=time.monotonic(),
            timeout=required(session.session).timeout / 1000,
        )
        session.lose()

    def record(
        self, op: str, begun: float | None, answered: bool, session: Session | None = None, **more: Json
    ) -> Record:
        session = session or self.session
        return self.workload.history.add(
            client=self.name, session=session.id, op=op, t0=begun, t1=time.monotonic() if answered else None, **more
        )

    def begin(self) -> None:
        pass

    def step(self) -> None:
        raise NotImplementedError

    def finish(self, session: Session) -> None:
        """Checks the final tree, which `session` reads after a sync. Called if the client's session has survived."""

    def counts(self) -> str:
        return f"{self.steps} steps"

    def synced[T](self, read: Callable[[], T]) -> tuple[float, T] | None:
        """Syncs and reads. Returns (start time, result), or None if the sync does not cover the read."""
        begun, reconnects = time.monotonic(), self.session.reconnects
        self.session.sync()
        result = read()
        covered = reconnects == self.session.reconnects and not self.workload.has_weak_sync(self.session.port)
        return (begun, result) if covered else None


class Register(Client):
    """Writes, compare-and-sets and reads shared keys."""

    def begin(self) -> None:
        self.version: dict[str, int] = {}

    def step(self) -> None:
        key = f"/r/k{self.workload.operations // OPERATIONS_PER_KEY}-{self.random.randrange(2)}"
        self.workload.operations += 1
        if key not in self.version:
            self.session.ensure(key)
            self.version[key] = 0
        kind = self.random.choice(["write", "write", "cas", "cas", "read", "read", "get"])
        if kind == "read":
            found = self.synced(lambda: self.session.get_existing(key))
            if found:
                begun, (data, stat) = found
                self.version[key] = stat.version
                self.record(
                    "read", begun, True, key=key, value=data.decode(), version=stat.version, zxid=self.session.last_zxid
                )
            return
        begun = time.monotonic()
        if kind == "get":
            data, stat = self.session.get_existing(key)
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

    def step(self) -> None:
        super().step()
        if self.random.random() < 0.3:
            self.session.lose()
            self.session.turn += self.random.randrange(2)
            self.session.connect()


class Sequencer(Client):
    """Creates sequential znodes, each with unique data."""

    def step(self) -> None:
        data = f"{self.name}.{self.steps}.{self.session.id:x}"
        begun = time.monotonic()
        path = czxid = None
        try:
            path, stat = self.session.create_sequential("/q/s-", data.encode())
            czxid = stat.czxid
        except Unknown:
            pass
        self.record("sequence", begun, path is not None, path=path, data=data, zxid=czxid)
        time.sleep(0.02)


class Locker(Client):
    """The lock recipe. The holder writes the czxid of its lock znode to /fence as a fencing token, and then FREE."""

    def step(self) -> None:
        token = f"{self.name}-{self.session.id:x}-{self.steps}-"
        znode = self.enqueue(token)
        if not self.wait_for_lock(znode):
            return
        fence = required(self.session.exists(f"/lock/{znode}")).czxid
        begun = time.monotonic()
        data, stat = self.session.get_existing("/fence")
        self.check_free(data)
        self.write(fence, str(fence).encode(), stat.version)
        data, stat = self.session.get_existing("/fence")
        self.record("fence", begun, True, fence=fence, seen=int(data), zxid=stat.mzxid)
        self.write(fence, FREE, stat.version)
        self.record("hold", begun, True, fence=fence, znode=znode)
        self.release(znode)

    def check_free(self, data: bytes) -> None:
        # A holder whose session expires leaves its token.
        if data != FREE and not self.profile.has_nemesis:
            raise Violation(f"the lock was released, but /fence is still {data}")

    def write(self, fence: int, data: bytes, version: int) -> None:
        """Changes /fence, which no other client may touch while this client holds the lock."""
        begun, stat = time.monotonic(), None
        attempts = 0
        while stat is None:
            attempts += 1
            with contextlib.suppress(Unknown):
                stat = self.session.set("/fence", data, version)
        if not isinstance(stat, Stat):
            # Only an attempt whose response was lost may have come first.
            self.session.sync()
            found, stat = self.session.get_existing("/fence")
            if attempts == 1 or (found, stat.version) != (data, version + 1):
                raise Violation(f"{self.name} holds the lock, but /fence changed after {version}: {found}, {stat}")
        self.record("fence", begun, True, fence=fence, seen=None, zxid=stat.mzxid)

    def enqueue(self, token: str) -> str:
        while True:
            try:
                return self.session.create_sequential(f"/lock/{token}", b"", EPHEMERAL)[0].rsplit("/", 1)[1]
            except Unknown:
                # The new server may not have applied the create yet.
                self.session.sync()
                found = [name for name in self.session.children("/lock") if name.startswith(token)]
                if len(found) > 1:
                    raise Violation(f"one create produced {found}") from None
                if found:
                    return found[0]

    def wait_for_lock(self, znode: str) -> bool:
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

    def release(self, znode: str) -> None:
        while True:
            try:
                self.session.delete(f"/lock/{znode}")
                return
            except Unknown:
                pass

    def finish(self, session: Session) -> None:
        self.check_free(session.get_existing("/fence")[0])
        if remaining := [name for name in session.children("/lock") if f"-{self.session.id:x}-" in name]:
            raise Violation(f"lock znodes remain: {remaining}")


class SessionChurn(Client):
    """Opens short sessions with an ephemeral znode each, and closes or abandons them."""

    def begin(self) -> None:
        self.closed: set[str | None] = set()

    def step(self) -> None:
        session = Tracked(self.workload, self.profile.short_session_ms, self.random.randrange(99))
        try:
            session.connect()
            path = self.create_ephemeral(session)
            until = time.monotonic() + self.random.random() * self.profile.linger_s
            while time.monotonic() < until:
                session.ping()
                time.sleep(0.1)
            if self.random.random() < 0.6:
                begun = time.monotonic()
                if is_closed := session.close():
                    self.closed.add(path)
                self.record("close", begun, is_closed, session)
            else:
                self.workload.history.add(
                    client=self.name, session=session.id, op="abandon", t0=session.last_heard, t1=time.monotonic()
                )
        except SessionLost:
            # The checker would time the expiry. The other profile's sessions are too short for that on a busy machine.
            if self.profile.has_nemesis:
                self.record_expiry(session)
        finally:
            session.lose()
        self.session.ping()
        time.sleep(max(0.05, self.profile.linger_s / 5))

    def finish(self, session: Session) -> None:
        if kept := self.closed & {f"/e/{name}" for name in session.children("/e")}:
            raise Violation(f"{kept} outlived their closed sessions")


class Sleeper(Client):
    """A session that is disconnected most of the time, but reconnects before its timeout. Its znode must survive."""

    timeout_ms = 50_000

    def idle_while_paused(self) -> None:
        self.step()
        super().idle_while_paused()

    def step(self) -> None:
        stat = self.session.exists(required(self.ephemeral))
        if stat is None or stat.owner != self.session.id:
            raise Violation(f"lost the ephemeral znode of session {self.session.id:#x}: {stat}")
        self.session.lose()
        until = time.monotonic() + 3
        while time.monotonic() < until and not self.workload.stopping and not self.workload.paused:
            time.sleep(0.05)


class EphemeralLister(Client):
    """Lists the ephemeral znodes."""

    def step(self) -> None:
        found = self.synced(lambda: self.session.children("/e"))
        if found:
            self.record("list", found[0], True, names=found[1], zxid=self.session.last_zxid)
        time.sleep(0.1)


class Emitter(Client):
    """Creates and deletes znodes of unique names, for the watchers."""

    def step(self) -> None:
        path = f"/w/{self.name}.{self.steps}.{self.session.id:x}"
        for kind in (CREATED, DELETED):
            begun, zxid = time.monotonic(), None
            try:
                result = self.session.create(path) if kind == CREATED else self.session.delete(path)
                if not isinstance(result, int):
                    zxid = result[1].czxid
                elif result == 0:
                    zxid = self.session.last_zxid
            except Unknown:
                pass
            self.record("change", begun, zxid is not None, kind=kind, path=path, zxid=zxid)


class Streaming(Tracked):
    """Records the events and responses of each connection in the order of their arrival."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.streams: list[list[Json]] = []  # one for each connection

    def connect_to(self, port: Address) -> None:
        super().connect_to(port)
        self.streams.append([])

    def attempt(self, opcode: int, body: bytes) -> Response:
        result = super().attempt(opcode, body)
        # Events after the last response of a connection cannot be checked, and are left out.
        self.streams[-1] += [
            *(["event", *event] for event in required(self.connection).events),
            ["reply", self.last_zxid],
        ]
        self.take_events()
        return result


class Watcher(Client):
    """A persistent recursive watch, which setWatches restores. A span, the stream of one connection, is one record."""

    pace_s = 0.05
    session_class = Streaming
    session: Streaming  # ty: ignore[incompatible-mutable-override]  # Only `open` assigns it, from `session_class`.

    def begin(self) -> None:
        self.session.watch("/w", RECURSIVE)
        self.session.streams = [[]]

    def loop(self) -> None:
        try:
            super().loop()
        finally:
            self.record_spans()

    def step(self) -> None:
        self.session.get("/w")
        if len(self.session.streams) > 1 or len(self.session.streams[-1]) > 2000:
            self.record_spans()

    def record_spans(self) -> None:
        for stream in self.session.streams:
            # The watch was set before the first response, and so covers every later change.
            span = itertools.dropwhile(lambda entry: entry[0] == "event", stream)
            self.record("span", time.monotonic(), True, stream=list(span))
        # The next span begins with the response that ends this one.
        self.session.streams = [self.session.streams[-1][-1:]]


class OneShot(Client):
    """A one-time data watch that is set again after each event. A read must not overtake the event."""

    path = "/fence"

    def begin(self) -> None:
        self.arm()

    def arm(self) -> None:
        while True:
            begun, reconnects = time.monotonic(), self.session.reconnects
            self.session.watched = []
            _, stat = self.session.get_existing(self.path, watch=True)
            # Events before the response belong to an earlier watch.
            self.session.take_events()
            if reconnects == self.session.reconnects:
                break
        # After a reconnect, setWatches restores the watch relative to the last zxid that the client saw.
        self.session.watched = [(self.path, "data")]
        self.armed = self.record("arm", begun, True, version=stat.version, zxid=self.session.last_zxid)

    def step(self) -> None:
        if self.random.random() < 0.5:
            self.session.wait_events(0.3)
        begun, reconnects = time.monotonic(), self.session.reconnects
        if self.session.earlier_events:
            # This server may not have applied yet what the previous server has reported.
            self.session.sync()
        _, stat = self.session.get_existing(self.path)
        may_lag = self.session.earlier_events and self.workload.has_weak_sync(self.session.port)
        if may_lag and stat.version == self.armed["version"]:
            return
        if reconnects == self.session.reconnects:
            # A restored watch may repeat the event of a lost connection.
            is_repeated = len(required(self.session.connection).events) > 1
            events = [event[:2] for event in self.session.take_events()]
            if is_repeated or set(events) - {(DATA_CHANGED, self.path)}:
                raise Violation(f"the data watch on {self.path} delivered {events}")
            self.record("watched", begun, True, armed=self.armed["version"], events=events, version=stat.version)
            if events:
                self.arm()

    def finish(self, session: Session) -> None:
        final = session.get_existing(self.path)[1].version
        eventually(
            f"the event of version {final} of {self.path}", lambda: self.armed["version"] >= final or self.step()
        )


class Pair(Client):
    """Two znodes that are only ever written together, and read one after the other."""

    def step(self) -> None:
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
        (a, a_stat), (b, b_stat) = self.session.get_existing("/m/a"), self.session.get_existing("/m/b")
        self.record(
            "pair",
            begun,
            True,
            a=[a.decode(), a_stat.mzxid, a_stat.version],
            b=[b.decode(), b_stat.mzxid, b_stat.version],
        )
