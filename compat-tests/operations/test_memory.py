"""A tree that grows to the memory limit: on a standalone server, and in an ensemble with one small voter."""

import os
import re
import struct
import time
from pathlib import Path

import pytest

from harness import wire
from harness.project import FERROKEEPER
from harness.server import ferrokeeper
from harness.session import multi_body, set_body, strings
from harness.waiting import eventually
from operations.admin import prometheus
from operations.memory import MIB, heap_bytes

LIMIT = 128 * MIB
SMALL = {"memory.limit": "128m"}
DATA = os.urandom(10_000)
TOO_MANY = LIMIT // len(DATA)
SYSTEM_ERROR, QUOTA_EXCEEDED = -1, -125
SET_WATCHES = 101
# A server releases memory 10 s after its last write.
REST_S = 15
ACCOUNTS = "tree watches input output outstanding backlogs links rocksdb".split()


def create(path):
    return wire.CREATE, wire.create_body(path, DATA, 0)


def delete(path):
    return wire.DELETE, wire.text(path) + struct.pack(">i", -1)


def errors(connection, *requests):
    xids = [connection.send(*request) for request in requests]
    return [connection.receive(xid)[0] for xid in xids]


def fill(server, prefix="/", count=TOO_MANY):
    """Creates znodes until one is refused, or `count` exist. Returns how many were created."""
    connection, created = server.connect(), 0
    for first in range(0, count, 100):
        results = errors(connection, *[create(f"{prefix}{n}") for n in range(first, first + 100)])
        assert set(results) <= {0, SYSTEM_ERROR}
        created += results.count(0)
        if SYSTEM_ERROR in results:
            break
    connection.close()
    return created


def metric(server, name):
    return int(server.mntr()[f"memory_{name}"])


def assert_only_growth_is_refused(server, victims):
    """Uses a new session, and deletes the two znodes in `victims`."""
    connection = server.connect()
    larger, same = (wire.SET, set_body("/0", DATA * 3, -1)), (wire.SET, set_body("/0", DATA[::-1], -1))
    grow = wire.MULTI, multi_body([create("/a"), create("/b")])
    assert errors(connection, create("/a"), larger, grow, same) == [SYSTEM_ERROR] * 3 + [0]
    assert connection.read("/0")[0] == DATA[::-1]
    assert not connection.exists("/a")
    first, second = victims
    assert errors(connection, (wire.MULTI, multi_body([create(f"{first}x"), delete(first), delete(second)]))) == [0]
    assert errors(connection, create(second)) == [0]
    assert connection.exists(f"{first}x") and not connection.exists(first)
    connection.close()


@pytest.mark.extended
def test_full_tree_refuses_growth_and_survives_a_restart(start_server):
    server = start_server(SMALL, "ferrokeeper")
    early = fill(server, "/early", 6000)
    server.wait_log("the memory is filling up")
    assert "refusing writes" not in server.log()
    created = early + fill(server)
    assert 0.58 < created * len(DATA) / LIMIT < 0.62
    assert "refusing writes that grow the tree" in server.log()
    assert metric(server, "tree_refusals") > 0
    assert created * len(DATA) < metric(server, "tree_bytes") < metric(server, "tree_limit_bytes")
    assert heap_bytes(server) < LIMIT
    assert_only_growth_is_refused(server, ["/10", "/11"])

    server.kill()
    server.start()
    assert heap_bytes(server) < LIMIT
    assert len(server.connect().children("/")) == created + 1
    assert errors(server.connect(), *[delete(f"/early{n}") for n in range(1000)]) == [0] * 1000
    assert 900 < fill(server, "/late") < 1100


def test_alert_for_a_full_heap_fires_before_writes_are_refused(start_server):
    server = start_server(SMALL | prometheus.settings(), "ferrokeeper")

    def is_firing():
        samples = prometheus.scrape(server).samples
        return samples['jvm_memory_bytes_used{area="heap",}'] / samples['jvm_memory_bytes_max{area="heap",}'] > 0.8

    assert not is_firing()
    assert fill(server, count=7000) == 7000
    assert is_firing()


@pytest.mark.extended
def test_leader_refuses_for_the_smallest_voter(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings={"memory.limit": "1g"})
    leader, (small, other) = ensemble.leader(), ensemble.followers()

    def restart_small(settings):
        small.stop()
        small.settings = settings
        small.configure()
        small.start()

    restart_small(SMALL)
    assert 0.58 < fill(other) * len(DATA) / LIMIT < 0.62
    assert "give the voter with the least memory more memory" in leader.log()
    ensemble.wait_equal_zxid()
    for member, victims in zip((leader, small), (["/10", "/11"], ["/12", "/13"]), strict=True):
        assert_only_growth_is_refused(member, victims)

    # A voter that is down does not restrict the majority.
    small.stop()
    eventually("the leader to miss the voter", lambda: int(leader.mntr()["learners"]) == 1)
    assert fill(leader, "/while-down", 100) == 100
    restart_small({})
    assert fill(leader, "/more", 1000) == 1000

    # A follower applies what is committed, even beyond its own limit.
    restart_small(SMALL)
    small.wait_log("the memory is filling up")
    assert small.connect().exists("/more999")
    assert fill(leader, "/refused", 100) == 0


@pytest.mark.extended
def test_growing_tree_evicts_the_connection_with_most_watches(start_server):
    server = start_server(SMALL, "ferrokeeper")
    greedy, modest = server.connect(), server.connect()

    def watch(connection, name):
        return connection.call(wire.EXISTS, wire.text(f"/{name}-{'x' * 10_000}") + b"\1")[0]

    assert watch(modest, "first") == wire.NO_NODE
    names = iter(range(LIMIT // 10_000))
    while metric(server, "watches_bytes") < 0.72 * metric(server, "watches_limit_bytes"):
        assert all(watch(greedy, next(names)) == wire.NO_NODE for _ in range(100))
    server.wait_alarm("memory_low")
    assert "watches take" in server.alarms()["memory_low"]
    assert any(watch(greedy, name) == QUOTA_EXCEEDED for name in names)
    assert watch(modest, "second") == wire.NO_NODE
    assert LIMIT / 2 < metric(server, "watches_bytes") < metric(server, "watches_limit_bytes")
    fill(server)
    server.wait_log("watch budget exhausted")
    eventually("the watches to be removed", lambda: server.mntr()["watch_count"] == "2")
    assert watch(modest, "third") == wire.NO_NODE
    assert metric(server, "watches_refusals") >= 2
    assert "evicted" in ferrokeeper("session", hex(greedy.session.id), "--server", server.connect_string)


@pytest.mark.extended
@pytest.mark.huge_pages
@pytest.mark.parametrize("size", [83_000, 130_000, 260_000, 1_000_000])
def test_large_values_take_about_the_memory_that_the_tree_counts(start_server, size):
    """With huge pages, the space that the allocator leaves between blocks is resident too."""
    server = start_server({"memory.limit": "1g"}, "ferrokeeper")
    connection = server.connect()

    def grow(prefix):
        for n in range(150 * MIB // size):
            assert errors(connection, (wire.CREATE, wire.create_body(f"{prefix}{n}", bytes(size), 0))) == [0]
        return heap_bytes(server), metric(server, "tree_bytes")

    # The first values fill the arena that has small pages, and the server's buffers.
    resident_before, counted_before = grow("/early")
    resident, counted = grow("/late")
    assert resident - resident_before < 1.2 * (counted - counted_before)


def test_first_arena_asks_for_no_huge_pages(start_server):
    """An arena has 64 MiB. In some starts a mapping of 2.25 MiB asks for huge pages too, and can hold one."""
    server = start_server(SMALL, "ferrokeeper")
    smaps = Path(f"/proc/{server.process.pid}/smaps").read_text()
    mappings = re.findall(r"^Size: +(\d+) kB.*?^VmFlags:(.*?)$", smaps, re.M | re.S)
    assert mappings
    assert sum(int(kib) << 10 for kib, flags in mappings if "hg" in flags.split()) < 4 * MIB


def test_sessions_that_watch_the_same_paths_share_their_memory(start_server):
    """Unshared, these watches would take more than the server has."""
    server = start_server(SMALL | {"maxSessionTimeout": 900_000}, "ferrokeeper")
    paths = [f"/{number:01000}" for number in range(900)]
    request = struct.pack(">q", 0) + strings([]) + strings(paths) + strings([])
    clients = [server.connect(900_000) for _ in range(LIMIT // 900_000 + 1)]
    for client in clients:
        assert client.call(SET_WATCHES, request)[0] == 0
    assert int(server.mntr()["watch_count"]) == len(clients) * len(paths)
    assert metric(server, "watches_bytes") < 2 << 20


@pytest.mark.slow
def test_members_at_rest_return_the_memory_of_a_burst(start_ensemble):
    """The burst has values of many sizes, because each thread takes pages from the allocator for each size."""
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings={"memory.limit": "512m"})
    before = {member: heap_bytes(member) for member in ensemble}
    growth_mib = lambda: [round((heap_bytes(member) - before[member]) / MIB, 1) for member in ensemble]

    def write(member, sizes):
        connection = member.connect()
        for size in sizes:
            assert errors(connection, (wire.SET, set_body("/", bytes(size), -1))) == [0]
            assert len(connection.read("/")[0]) == size
        connection.close()

    for member in [*ensemble] * 3:
        write(member, range(10_000, 500_000, 10_000))
    # A backlog of large writes fills the members' spare buffers too.
    connection, xids = ensemble.leader().connect(), []
    for follower in ensemble.followers():
        follower.pause()
    for _ in range(12):
        xids.append(connection.send(wire.SET, set_body("/", bytes(1_000_000), -1)))
        time.sleep(0.05)
    for member in ensemble:
        member.resume()
    assert all(connection.receive(xid)[0] == 0 for xid in xids)
    connection.close()
    print("after the burst:", growth_mib())

    def has_returned():
        write(ensemble.leader(), [1])
        time.sleep(REST_S)
        print("at rest:", growth_mib())
        return max(growth_mib()) < 10  # of about 60

    eventually(lambda: f"the members to return {growth_mib()} MiB", has_returned)


def test_every_account_has_metrics(start_server):
    server = start_server(SMALL | prometheus.settings(), "ferrokeeper")
    types, samples = prometheus.scrape(server)
    assert metric(server, "limit_bytes") == samples["ferrokeeper_memory_total_bytes"] == LIMIT
    assert types["ferrokeeper_memory_refusals_total"] == "counter"
    for account in ACCOUNTS:
        label = f'{{account="{account}",}}'
        assert samples[f"ferrokeeper_memory_used_bytes{label}"] < samples[f"ferrokeeper_memory_limit_bytes{label}"]
        assert metric(server, f"{account}_bytes") < metric(server, f"{account}_limit_bytes")
        assert metric(server, f"{account}_refusals") == samples[f"ferrokeeper_memory_refusals_total{label}"] == 0
    eventually("RocksDB to be charged", lambda: metric(server, "rocksdb_bytes") > 0)


def test_config_check_rejects_a_limit_without_its_unit(start_server, sandbox):
    server = start_server({"memory.limit": 512}, "ferrokeeper", start=False)
    server.configure()
    done = sandbox.run([FERROKEEPER, "config", "check", server.config], check=False)
    assert done.returncode != 0 and "at least 64m" in done.stdout
