"""Two ClickHouse replicas that use ZooKeeper in all the usual ways at once, and what must hold for their data."""

import functools
import threading
from collections.abc import Callable, Sequence

from clients.clickhouse.bucket import Bucket
from clients.clickhouse.servers import ClickHouseServer
from harness.sandbox import Sandbox
from harness.waiting import PATIENCE, eventually

REPLICATED_DATABASE = "create database r engine = Replicated('/databases/r', '{shard}', '{replica}')"
VIEW = (
    "create materialized view r.total refresh after 2 second engine = ReplicatedMergeTree order by n "
    "as select count() as n from default.events"
)


class Activity(threading.Thread):
    """Calls `step(0)`, `step(1)` and so on in the background, with a pause after each. `done` counts them."""

    def __init__(self, sandbox: Sandbox, step: Callable[[int], None], pause_s: float) -> None:
        super().__init__(daemon=True)
        self.step, self.pause_s = step, pause_s
        self.done = 0
        self.failure: Exception | None = None
        self.stopping = threading.Event()
        sandbox.on_close(self.stopping.set)
        self.start()

    def run(self) -> None:
        try:
            while not self.stopping.is_set():
                self.step(self.done)
                self.done += 1
                self.stopping.wait(self.pause_s)
        except Exception as error:
            self.failure = error

    def wait_done(self, count: int) -> None:
        eventually(f"{count} calls of {self.step}", lambda: self.failure or self.done >= count, 3 * PATIENCE)
        if self.failure:
            raise self.failure

    def stop(self) -> None:
        self.stopping.set()
        self.join()
        if self.failure:
            raise self.failure


class Workload:
    """Each step is repeated until ClickHouse acknowledges it, as an application would do after an error."""

    def __init__(self, sandbox: Sandbox, replicas: Sequence[ClickHouseServer]) -> None:
        self.replicas = replicas
        self.bucket = Bucket(sandbox)
        self.interrupted_files: set[int] = set()
        for replica in replicas:
            replica.query(REPLICATED_DATABASE)
        for statement in (
            "create table events on cluster c (writer String, n UInt32, mutations UInt32) engine = ReplicatedMergeTree "
            "order by n settings replicated_deduplication_window = 100000",
            "create table r.files (n UInt32) engine = ReplicatedMergeTree order by n",
            f"create table r.queue (n UInt32) engine = {self.bucket.queue_engine}",
            "create materialized view r.loader to r.files as select n from r.queue",
            "create table r.wide (n UInt32) engine = ReplicatedMergeTree order by n",
            "create table wide on cluster c (n UInt32) engine = Null",
        ):
            replicas[0].query(statement)
        self.writers = {each.name: Activity(sandbox, functools.partial(self.insert, each), 0.2) for each in replicas}
        for writer in self.writers.values():
            writer.wait_done(1)
        steps = (self.mutate, self.alter_on_cluster, self.alter_in_database, self.load_file)
        self.others = {step: Activity(sandbox, step, 1) for step in steps}
        self.activities = [*self.writers.values(), *self.others.values()]

    # -- steps --

    def insert(self, replica: ClickHouseServer, n: int) -> None:
        """ClickHouse recognises a repeated insert by a znode."""
        replica.retry(f"insert into events values ('{replica.name}', {n}, 0)")

    def mutate(self, n: int) -> None:
        """If one mutation is lost, none of the later ones matches."""
        update = f"alter table events update mutations = {n + 1} where n = 0 and mutations = {n}"
        self.replicas[n % 2].retry(update, mutations_sync=2)

    def alter_on_cluster(self, n: int) -> None:
        self.replicas[n % 2].retry(f"alter table wide on cluster c add column if not exists c{n} UInt8")

    def alter_in_database(self, n: int) -> None:
        self.replicas[n % 2].retry(f"alter table r.wide add column if not exists c{n} UInt8")

    def load_file(self, n: int) -> None:
        """S3Queue inserts a file's rows and then records the file. If its session ends in between, it loads the file again."""
        sessions = [replica.session() for replica in self.replicas]
        self.bucket.count = n + 1
        self.bucket.wait_processed(self.replicas[n % 2])
        if sessions != [replica.session() for replica in self.replicas]:
            self.interrupted_files.add(n)

    # -- checks --

    def wait_progress(self) -> None:
        """Waits until each activity has completed a step that begins after now."""
        for activity, done in [(activity, activity.done) for activity in self.activities]:
            activity.wait_done(done + 2)

    def wait_refresh(self) -> None:
        """Waits until `VIEW` counts the rows that are acknowledged by now."""
        inserted = sum(writer.done for writer in self.writers.values())
        for replica in self.replicas:
            replica.retry(f"select n from r.total where n >= {inserted}", until=bool)

    def stop_and_check(self) -> None:
        """Both replicas must have the result of each step exactly once."""
        for activity in self.activities:
            activity.stop()
        done = {step: activity.done for step, activity in self.others.items()}
        events = [[name, n] for name, writer in self.writers.items() for n in range(writer.done)]
        for replica in self.replicas:
            replica.query("system sync database replica r")
            for table in ("events", "r.files", "r.wide"):
                replica.query(f"system sync replica {table}")
            assert replica.query("select writer, n from events order by all") == sorted(events)
            assert replica.query("select distinct mutations from events where n = 0") == [[done[self.mutate]]]
            copies = {n: count for n, count in replica.query("select n, count() from r.files group by n")}
            assert sorted(copies) == list(range(done[self.load_file]))
            assert {n for n in copies if copies[n] > 1} <= self.interrupted_files
            for table, step in (("wide", self.alter_on_cluster), ("r.wide", self.alter_in_database)):
                columns = [row[0] for row in replica.query(f"describe {table}")]
                assert columns == ["n", *(f"c{n}" for n in range(done[step]))]
