"""What the comparison measures, and the targets. Knows neither servers nor output formats."""

from collections.abc import Callable
from dataclasses import dataclass
from operator import itemgetter
from statistics import median

JAVA, ETCD, FERRO, FLOOR = "java", "etcd", "ferrokeeper", "floor"


@dataclass(frozen=True)
class Metric:
    label: str
    unit: str
    read: Callable

    def of(self, rounds):
        """The median of the rounds, or None if this was not measured."""
        try:
            return median(map(self.read, rounds)) if rounds else None
        except KeyError:
            return None


THROUGHPUT = Metric("throughput", "/s", itemgetter("per_second"))
CPU = Metric("CPU time", " us", itemgetter("cpu_us_per_op"))
P50 = Metric("median latency", " us", itemgetter("p50_us"))
P99 = Metric("p99 latency", " us", itemgetter("p99_us"))
CLIENTS = Metric("clients held", "", itemgetter("clients"))
MEMORY = Metric("resident memory", " MB", lambda result: result["rss_bytes"] / 1e6)
MEMORY_PER_ZNODE = Metric("resident memory per znode", " B", lambda result: result["rss_bytes"] / result["znodes"])
SERVES = Metric("time until it serves", " s", itemgetter("start_s"))
P99_QUIET = Metric("p99 without a join", " us", itemgetter("quiet_p99_us"))
P99_JOIN = Metric("p99 during the join", " us", itemgetter("p99_us"))
P99_GROWTH = Metric("ratio of the two", "x", lambda result: result["p99_us"] / result["quiet_p99_us"])


@dataclass(frozen=True)
class Bound:
    """A limit for Ferrokeeper's value of a metric: absolute, or a multiple of the value of `base`."""

    metric: Metric
    base: str | None = None
    at_least: float | None = None
    at_most: float | None = None

    def value(self, measured):
        own = self.metric.of(measured.get(FERRO))
        base = self.metric.of(measured.get(self.base)) if self.base else 1
        return own / base if own is not None and base else None

    def is_met(self, measured):
        value = self.value(measured)
        return value >= self.at_least if self.at_least else value <= self.at_most


@dataclass(frozen=True)
class Row:
    """`method` is the method of `Comparison` that measures one server. Of a metric's bounds, one has to be met."""

    name: str
    title: str
    args: tuple = ()
    metrics: tuple = (THROUGHPUT, CPU, P99)
    bounds: tuple = ()
    kinds: tuple = (JAVA, FERRO)
    method: str = "zkload"
    is_disk_slow: bool = False

    @property
    def members(self):
        return 3 if self.name.startswith("ensemble/") else 1

    @property
    def has_rounds(self):
        """The other rows take too long to repeat."""
        return self.method in ("zkload", "java_client")


def load(workload, connections, depth, *more):
    return (workload, "--connections", str(connections), "--depth", str(depth), *more)


def open_loop(rate):
    return load("mixed", 50, 1, "--reads", "50", "--rate", str(rate))


STEADY_RATE = 5000
OFFERED_RATES = (1000, 2000, 5000, 10_000, 20_000, 35_000, 50_000, 100_000, 200_000, 400_000)
DESCRIPTORS = 20_000
# The process that opens the sessions may have the same limit as the server.
CLIENTS_TRIED = DESCRIPTORS - 100
ZNODES = 10_000_000
# Together these take a JVM through the code of all rows.
WARMUP_LOADS = (load("mixed", 50, 20, "--reads", "50"), load("create", 50, 4), load("lock", 20, 1), open_loop(2000))

WITH_ETCD, WITH_FLOOR = (JAVA, ETCD, FERRO), (JAVA, FERRO, FLOOR)
NEAR_FLOOR = (Bound(P50, FLOOR, at_most=1.25), Bound(CPU, FLOOR, at_most=1.25))
MOSTLY_READS = load("mixed", 50, 20, "--reads", "90")


def times_java(factor):
    return (Bound(THROUGHPUT, JAVA, at_least=factor),)


def common_rows(group):
    is_ensemble = group == "ensemble"
    yield Row(f"{group}/get", "get, 50 x 20", load("get", 50, 20), kinds=WITH_ETCD)
    yield Row(f"{group}/set", "set, 50 x 20", load("set", 50, 20), bounds=times_java(10), kinds=WITH_ETCD)
    yield Row(f"{group}/create", "create, 50 x 20", load("create", 50, 20), bounds=times_java(7))
    yield Row(f"{group}/mixed", "90 % get, 50 x 20", MOSTLY_READS, bounds=() if is_ensemble else times_java(12))
    yield Row(f"{group}/java-client", "90 % get, 50 x 20, Java client", MOSTLY_READS, method="java_client")
    one_write = "one write at a time" + (", at a follower" if is_ensemble else "")
    for suffix, disk in (("", ""), ("-slow", ", 1 ms fsync")):
        shared = {"bounds": NEAR_FLOOR, "kinds": WITH_FLOOR, "is_disk_slow": bool(disk)}
        yield Row(f"{group}/one-write{suffix}", one_write + disk, load("set", 1, 1), (P50, CPU, P99), **shared)
        title = "a lock with 20 contenders" + disk
        yield Row(f"{group}/lock{suffix}", title, load("lock", 20, 1), (THROUGHPUT, P50, CPU), **shared)


# In the order of measurement. The rows that share the long-running servers of a group are next to each other.
ROWS = [
    *common_rows("ensemble"),
    Row(
        "ensemble/steady",
        f"{STEADY_RATE:,} requests/s, half writes",
        open_loop(STEADY_RATE),
        (CPU, P50, P99),
        (Bound(CPU, JAVA, at_most=1 / 3), Bound(CPU, FLOOR, at_most=1.25)),
        WITH_FLOOR,
    ),
    Row("ensemble/latency", "latency against offered load", metrics=(), method="sweep"),
    *common_rows("standalone"),
    Row("standalone/one-read", "one read at a time", load("get", 1, 1), (P50, CPU, P99)),
    Row("standalone/multi", "multi of 10 sets, 20 x 8", load("multi", 20, 8, "--batch", "10")),
    Row("standalone/watch", "notifications to 500 sessions", load("watch", 500, 4)),
    Row("standalone/sessions", "open and close sessions, 50 at a time", load("churn", 50, 1)),
    Row(
        "standalone/clients",
        f"{CLIENTS_TRIED:,} clients, {DESCRIPTORS:,} file descriptors",
        metrics=(CLIENTS, MEMORY),
        bounds=(Bound(CLIENTS, at_least=19_000),),
        method="clients",
    ),
    Row(
        "standalone/start",
        "start with {znodes} znodes",
        metrics=(SERVES, MEMORY_PER_ZNODE),
        bounds=(Bound(SERVES, at_most=6.8), Bound(MEMORY_PER_ZNODE, at_most=214)),
        method="start",
    ),
    Row(
        "ensemble/join",
        "a follower joins with {znodes} znodes",
        open_loop(STEADY_RATE),
        (SERVES, P99_QUIET, P99_JOIN, P99_GROWTH),
        (Bound(P99_GROWTH, at_most=2),),
        method="join",
    ),
]
