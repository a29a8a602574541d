"""A mixed workload that runs during a scenario or under a nemesis, and the invariants that must hold afterwards.

Each client is a thread. `finish` adds the final tree to the clients' history, and runs the checkers in `histories`.
"""

import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

from ensemble.histories.checkers import ephemerals, linearizability, locks, pairs, sequences, session_order, watches
from ensemble.histories.history import Epochs, History, Statistics, select
from ensemble.histories.ledgers import Banker, Incrementer, Reader
from ensemble.histories.recorders import (
    FREE,
    Client,
    Emitter,
    EphemeralLister,
    Locker,
    MovingRegister,
    OneShot,
    Pair,
    Register,
    Sequencer,
    SessionChurn,
    Sleeper,
    Watcher,
)
from harness.session import Session
from harness.types import Json, required
from harness.waiting import PATIENCE, eventually
from harness.wire import Address, Response, Stat

CHECKERS = [linearizability, session_order, sequences, locks, ephemerals, watches, pairs]
EMPTY_ZNODES = ("/r", "/q", "/lock", "/e", "/w", "/m", "/m/a", "/m/b", "/counters", "/accounts", "/transfers")


class Profile(NamedTuple):
    clients: dict[type[Client], int]  # how many of each class
    has_nemesis: bool  # Only then may the session of a client expire, or a disk be full.
    pace_s: float  # between the steps of a client
    session_ms: int
    short_session_ms: int  # of SessionChurn
    linger_s: float  # the longest use of a short session
    expiry_s: float  # Abandoned sessions must expire within this time.
    read_timeout_s: float = 1  # Under a nemesis, a client then tries another server.
    extra_back_off_s: float = 0  # between attempts to connect


COMMON: dict[type[Client], int] = {Sequencer: 2, Emitter: 1, Watcher: 2, OneShot: 1}
SCENARIO = Profile(
    COMMON | {Locker: 2, SessionChurn: 1, Incrementer: 3, Reader: 2, Banker: 2, Sleeper: 1},
    has_nemesis=False,
    pace_s=0.05,  # so that the trees stay small enough to compare often
    session_ms=30_000,
    short_session_ms=1500,
    linger_s=0,
    expiry_s=PATIENCE,
)
NEMESIS = Profile(
    COMMON | {Locker: 3, SessionChurn: 2, Register: 4, MovingRegister: 2, EphemeralLister: 1, Pair: 2},
    has_nemesis=True,
    pace_s=0.01,
    session_ms=20_000,
    short_session_ms=4000,
    linger_s=1,
    expiry_s=15,
)


class FinalReader(Session):
    """The session of the final checks. Pings the sessions of the stopped clients, because the checks can outlast their timeout."""

    PING_INTERVAL_S = 1.5

    def __init__(self, addresses: Callable[[], Sequence[Address]], kept_alive: list[Session]) -> None:
        super().__init__(addresses, 60_000)
        self.kept_alive, self.next_ping = kept_alive, 0

    def attempt(self, opcode: int, body: bytes) -> Response:
        if time.monotonic() >= self.next_ping:
            for session in self.kept_alive:
                session.ping()
            self.next_ping = time.monotonic() + self.PING_INTERVAL_S
        return super().attempt(opcode, body)


class Workload:
    """All clients. They connect to the servers that `addresses()` currently returns."""

    def __init__(
        self,
        profile: Profile,
        directory: Path,
        seed: int,
        addresses: Callable[[], Sequence[Address]],
        has_weak_sync: Callable[[Address | None], bool],
    ) -> None:
        """`has_weak_sync(address)` is true if a read after a sync on that server may miss an acknowledged write."""
        self.profile, self.seed, self.addresses, self.has_weak_sync = profile, seed, addresses, has_weak_sync
        self.history = History(directory / "history.jsonl")
        self.operations = 0  # of all Registers
        self.lock = threading.Lock()  # for the next three, which Incrementers and Readers share
        self.acknowledged = defaultdict[tuple[str, int], list[str]](list)  # the authors by path and version
        self.unknown = defaultdict[tuple[str, int], list[str]](list)  # likewise
        self.highest = defaultdict[str, int](int)  # the acknowledged version by path
        self.stopping = self.paused = False
        self.clients = [cls(self, number) for cls, count in profile.clients.items() for number in range(count)]

    def start(self) -> None:
        session = Session(self.addresses)
        for path in EMPTY_ZNODES:
            session.ensure(path)
        session.ensure("/fence", FREE)
        for counter in range(Incrementer.COUNTERS):
            session.ensure(f"/counters/c{counter}", b"0")
        for account in range(Banker.ACCOUNTS):
            session.ensure(f"/accounts/a{account}", str(Banker.START).encode())
        session.close()
        for client in self.clients:
            client.start()

    def raise_failures(self) -> None:
        failures = [f"{client.name}: {client.failure}" for client in self.clients if client.failure]
        if failures:
            raise AssertionError("\n".join(failures))

    def progress(self, steps: int) -> None:
        """Waits until each client has made that many more steps."""
        self.raise_failures()
        wanted = {
            client: client.steps + steps
            for client in self.clients
            if not isinstance(client, (Sleeper, OneShot, Locker))
        }

        def slow() -> list[str]:
            self.raise_failures()
            return [client.name for client, count in wanted.items() if client.steps < count]

        eventually(lambda: f"progress of {', '.join(slow())}", lambda: not slow())

    def stalled_since(self, since: float) -> list[str]:
        return [client.name for client in self.clients if client.last_step < since]

    def pause(self) -> None:
        """Waits until no client has an outstanding request. The sessions stay alive."""
        self.paused = True

        def busy() -> list[str]:
            self.raise_failures()
            return [client.name for client in self.clients if not client.idle]

        eventually(lambda: f"{', '.join(busy())} to pause", lambda: not busy())

    def resume(self) -> None:
        self.paused = False
        self.progress(1)

    def close(self) -> None:
        """Stops the clients without any check, and prints their failures, which may explain a failed test."""
        self.stopping = True
        self.history.close()
        for client in self.clients:
            if client.failure:
                print(f"{client.name}: {client.failure}")

    def stop(self, patience_s: float = PATIENCE) -> None:
        """Stops the clients, and leaves their sessions open."""
        self.stopping = True
        deadline = time.monotonic() + patience_s
        for client in self.clients:
            client.join(max(0.0, deadline - time.monotonic()))
        self.raise_failures()
        stuck = [client.name for client in self.clients if client.is_alive()]
        assert not stuck, f"{stuck} did not stop"

    def finish(self) -> dict[ModuleType, Statistics]:
        """Stops the clients, closes their sessions, checks all invariants, and returns each checker's statistics."""
        self.stop()
        survivors = [client for client in self.clients if client.has_survived()]
        reader = FinalReader(self.addresses, [client.session for client in survivors])
        reader.sync()
        for client in survivors:
            client.finish(reader)
            print(f"{client.name}: {client.counts()}")
        self.record_ephemerals(reader)
        for client in survivors:
            reader.kept_alive.remove(client.session)
            if client.session.close():
                reader.sync()
                if self.has_weak_sync(reader.port):
                    eventually(
                        f"the znode of {client.name} to go", lambda: not reader.exists(required(client.ephemeral))
                    )
                assert not reader.exists(required(client.ephemeral)), f"the znode of {client.name} outlived its session"
        self.record_tree(reader)
        reader.close()
        statistics: dict[ModuleType, Statistics] = {
            checker: checker.check(self.history.records) for checker in CHECKERS
        }
        for checker, counts in statistics.items():
            print(f"{checker.__name__.rpartition('.')[2]}: {counts}")
        return statistics

    def check_no_stale_reads(self) -> None:
        """The checkers excuse a stale read after a sync with a deposed leader. Only Java needs that excuse."""
        epochs = Epochs(self.history.records)
        stale = [record for record in select(self.history.records, "read") if not epochs.is_current(record)]
        assert not stale, f"reads after a sync are from an earlier epoch: {stale}"

    def record_ephemerals(self, reader: FinalReader) -> None:
        """Waits until only the sessions that `reader` keeps alive have ephemeral znodes."""
        alive = [session.id for session in reader.kept_alive]

        def owners() -> list[list[Json]]:
            reader.sync()
            stats = {f"/e/{name}": reader.exists(f"/e/{name}") for name in reader.children("/e")}
            return [[path, stat.owner] for path, stat in stats.items() if stat]

        def only_live_owners() -> bool:
            return all(owner in alive for _, owner in owners())

        eventually(
            lambda: f"abandoned sessions to expire: {owners()}", only_live_owners, self.profile.expiry_s, interval=0.2
        )
        self.record("end of ephemerals", alive=alive, znodes=owners())

    def record_tree(self, reader: FinalReader) -> None:
        def read_children(parent: str) -> Iterator[tuple[float, str, str, Stat]]:
            for name in reader.children(parent):
                begun, path = time.monotonic(), f"{parent}/{name}"
                data, stat = reader.get_existing(path)
                yield begun, path, data.decode(), stat

        self.record(
            "end of sequences", znodes=[[path, data, stat.czxid] for _, path, data, stat in read_children("/q")]
        )
        a, b = ([data, stat.mzxid, stat.version] for _, _, data, stat in read_children("/m"))
        self.record("end of pairs", a=a, b=b)
        for begun, path, data, stat in read_children("/r"):
            self.record("read", begun, key=path, value=data, version=stat.version, zxid=reader.last_zxid)

    def record(self, op: str, begun: float | None = None, **fields: Json) -> None:
        now = time.monotonic()
        self.history.add(client="end", session=0, op=op, t0=begun or now, t1=now, **fields)
