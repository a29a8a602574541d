"""The Java client, Curator, Kazoo and ClickHouse at work on one ensemble, and what must hold for them."""

import threading
from collections.abc import Sequence

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

from clients.clickhouse.engines import Engine, QueryError
from ensemble.elections.applications import JavaApplications
from ensemble.elections.audit import Writes, applied, write_violations
from harness.ensemble import Ensemble, Member
from harness.sandbox import Sandbox
from harness.waiting import PATIENCE, eventually

# So long that no client of a survivor gives up by itself.
LONG_SESSION_MS = 60_000
INTERVAL_MS = 5
MOVING, KAZOO = "/writes/moving", "/writes/kazoo"


class Worker(threading.Thread):
    """Calls `step` until stopped."""

    def __init__(self, sandbox: Sandbox, interval_s: float) -> None:
        super().__init__(daemon=True)
        self.interval_s, self.stopping = interval_s, threading.Event()
        sandbox.on_close(self.stopping.set)

    def run(self) -> None:
        while not self.stopping.wait(self.interval_s):
            self.step()

    def step(self) -> None:
        raise NotImplementedError

    def stop(self) -> None:
        self.stopping.set()
        self.join()


class KazooWriter(Worker):
    def __init__(self, sandbox: Sandbox, member: Member) -> None:
        super().__init__(sandbox, interval_s=0.03)
        self.writes = Writes(KAZOO)
        self.client = KazooClient(member.connect_string, timeout=LONG_SESSION_MS / 1000)
        sandbox.on_close(self.client.stop)
        self.client.start(PATIENCE)
        self.client.add_listener(self.count_disconnect)

    def count_disconnect(self, state: str) -> None:
        self.writes.disconnects += state != "CONNECTED"

    def step(self) -> None:
        numbers = range(self.writes.sent, self.writes.sent + 5)
        self.writes.sent = numbers.stop
        results = [self.client.create_async(f"{KAZOO}/{number}-", sequence=True) for number in numbers]
        for number, result in zip(numbers, results):
            try:
                result.get(timeout=PATIENCE)
                self.writes.acknowledged += 1
            except KazooException:
                self.writes.failed.append(number)


class ClickHouseWriter(Worker):
    """Inserts rows whose keys come from a counter in ZooKeeper. A duplicated increment would leave a gap."""

    def __init__(self, sandbox: Sandbox, member: Member) -> None:
        super().__init__(sandbox, interval_s=0.1)
        timeouts = {"session_timeout_ms": LONG_SESSION_MS, "operation_timeout_ms": LONG_SESSION_MS}
        self.engine = Engine(sandbox, member.port, use_xid_64="true", **timeouts)
        self.engine.create_table("t")
        self.inserts = 0
        self.errors: list[QueryError | None] = []

    def step(self) -> None:
        if self.engine.succeeds(f"insert into d.t select toString(generateSerialID('s')), {self.inserts}"):
            self.inserts += 1
        else:
            self.errors.append(self.engine.last_error)

    def assert_undisturbed(self) -> None:
        assert self.errors == []
        # The engine hides a lost session by retries.
        assert self.engine.log().count("Connected to ZooKeeper") == 1
        assert self.engine.query("select k, v from d.t order by v") == [[str(n), n] for n in range(self.inserts)]


class Workload:
    """Each survivor has a Java writer with a watch, and the leader of a latch. Kazoo and ClickHouse use one each."""

    def __init__(self, sandbox: Sandbox, ensemble: Ensemble, survivors: Sequence[Member]) -> None:
        self.ensemble, self.survivors = ensemble, survivors
        self.java = JavaApplications(sandbox, ensemble)
        self.paths = [f"/writes/java{member.sid}" for member in survivors]
        connection = survivors[0].connect()
        for path in ("/writes", MOVING, KAZOO, *self.paths):
            connection.create(path)
        connection.close()
        self.kazoo, self.clickhouse = KazooWriter(sandbox, survivors[0]), ClickHouseWriter(sandbox, survivors[-1])
        for member, path in zip(survivors, self.paths):
            self.java.add_writer(path, [member], LONG_SESSION_MS, INTERVAL_MS, "watches")
            self.java.add_latch("leader", f"/latch{member.sid}", [member], LONG_SESSION_MS)
            self.java.wait_holder(f"/latch{member.sid}", "leader")

    def add_clients_of_victim(self, victim: Member, session_ms: int) -> None:
        """A writer that can move to a survivor, and the holder of a latch that cannot. A survivor's client is next."""
        self.java.add_latch("first", "/contested", [victim], session_ms)
        self.java.wait_holder("/contested", "first")
        self.java.add_latch("next", "/contested", self.survivors, LONG_SESSION_MS)
        self.java.add_writer(MOVING, [victim, *self.survivors], session_ms, INTERVAL_MS, "in_order")

    def wait_victim_replaced(self) -> None:
        """Until the latch has passed on, and the writer has found out which of its writes have happened."""
        self.java.wait_holder("/contested", "next")
        has_moved = lambda writes: writes.recoveries or writes.has_expired or writes.disconnects and not writes.failed
        eventually("the victim's writer to move", lambda: has_moved(self.java.writes()[MOVING]), interval=0.1)

    def start(self) -> None:
        self.java.start()
        self.kazoo.start()
        self.clickhouse.start()
        self.wait_progress()

    def progress(self) -> list[int]:
        writes = self.java.writes()
        java = [writes[path].acknowledged for path in self.paths]
        return [*java, self.kazoo.writes.acknowledged, self.clickhouse.inserts]

    def wait_progress(self) -> None:
        before = self.progress()
        eventually(
            lambda: f"more writes of each client than {before}: {self.progress()}",
            lambda: all(now > then + 1 for now, then in zip(self.progress(), before)),
            interval=0.1,
        )

    def stop(self) -> None:
        self.kazoo.stop()
        self.clickhouse.stop()
        self.java.stop()

    def writes(self) -> dict[str, Writes]:
        return self.java.writes() | {KAZOO: self.kazoo.writes}

    def assert_safe(self) -> None:
        """What holds for all clients, whatever has happened."""
        for member in self.ensemble:
            for path, writes in self.writes().items():
                assert write_violations(writes, applied(member, path)) == {}, f"{path} at {member}"
        holders = self.java.holders("/contested")
        assert all(len(names) <= 1 for names in holders), f"two holders: {holders}"

    def assert_undisturbed(self) -> None:
        """The clients of the survivors have noticed nothing."""
        writes = self.writes()
        for path in (*self.paths, KAZOO):
            assert (writes[path].disconnects, writes[path].failed) == (0, []), path
        znodes = sum(len(applied(self.survivors[0], path)) for path in writes)
        for member, path in zip(self.survivors, self.paths):
            assert writes[path].events == znodes, f"watch events at {member}"
            assert self.java.holders(f"/latch{member.sid}") == [{"leader"}]
        self.clickhouse.assert_undisturbed()
