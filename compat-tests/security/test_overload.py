"""Clients with a bug, hostile clients and strangers overload a server. What the threat model promises must hold:

- the server survives, and stays within its memory;
- the sessions of other clients do not expire, and their requests complete;
- a client that asks for too much gets an error or is disconnected, and a client that is merely slow is served.

Latency is not promised, and not checked. The tests name no limit of the server, so that limits can change.
"""

import contextlib
import itertools
import socket
import struct
import time
from itertools import repeat
from pathlib import Path

import pytest

from harness import wire
from harness.session import PERSISTENT, RECURSIVE
from harness.waiting import eventually
from harness.wire import Lost
from security import calls
from security.calls import Caller
from security.flood import FLOOD_S, PING, SHORT_TIMEOUT_MS, Bystanders, Flood, Repeater, after, frame, handshake

pytestmark = [pytest.mark.extended, pytest.mark.mounts]

MEMORY_MIB = 640
# One large request or response for each of these connections does not fit into the memory.
HERD = 800
LARGE = bytes(1_000_000)
SETTINGS = {"tickTime": 500, "syncLimit": 20, "minSessionTimeout": 1000, "maxSessionTimeout": 60_000}
GET_LARGE = frame("getData", calls.watched("/large"))
SET_LARGE = frame("setData", calls.set_data("/large", LARGE))
SET_SMALL = frame("setData", calls.set_data("/small"))
ANY_WATCH = 3
AUTH_ACL = calls.acl((calls.ALL, "auth", ""))


class Target:
    """The server that is attacked, and the other members of its ensemble. Each has bystanders."""

    def __init__(self, sandbox, role):
        options = {"settings": SETTINGS, "start": False, "memory_mib": MEMORY_MIB, "admin": True}
        if role == "standalone":
            service = sandbox.server(kind="ferrokeeper", **options)
            self.servers = [service]
        else:
            # With two members every write needs both, so the follower cannot fall behind and be dropped.
            service = sandbox.ensemble(["ferrokeeper"] * 2, **options)
            self.servers = list(service)
        self.slow_disks(0)
        service.start()
        self.server, self.port = self.servers[0], self.servers[0].port
        assert self.server.mode() == role
        self.owner = Caller(self.port)
        self.owner.create("/large", LARGE)
        self.owner.create("/small")
        self.flood = Flood()
        sandbox.on_close(self.flood.close)
        self.bystanders = [Bystanders(server) for server in self.servers]
        for bystanders in self.bystanders:
            sandbox.on_close(bystanders.close)

    def slow_disks(self, milliseconds=250):
        """Lets writes pile up, however fast the machine is."""
        for server in self.servers:
            server.set_disk_faults(slow_ms=milliseconds)

    def add(self, count, chunks, **options):
        self.flood.add(self.port, count, chunks, **options)

    def create_children(self, parent, count, name_length):
        self.owner.create(parent)
        creates = (("create", calls.create(f"{parent}/{number:0{name_length}}")) for number in range(count))
        while batch := list(itertools.islice(creates, 500_000 // (name_length + 60))):
            self.owner.do("multi", calls.multi(*batch))

    def check(self):
        """The bystanders make progress while the flood continues, and everybody survives the end of the flood."""
        for bystanders in self.bystanders:
            self.flood.run_until(bystanders.progress())
        self.flood.close()
        self.slow_disks(0)
        for bystanders in self.bystanders:
            eventually("a bystander's requests to complete", bystanders.progress())
            bystanders.check()
        for server in self.servers:
            server.must_run()
            peak_mib = server.memory_kib(peak=True) >> 10
            print(f"{server}: peak of {peak_mib} MiB; the flood sent {self.flood.sent_bytes >> 20} MiB")
            assert peak_mib < MEMORY_MIB, str(server)
            server.connect().close()


@pytest.fixture
def target(sandbox, role):
    return Target(sandbox, role)


def identity(number):
    return struct.pack(">i", 0) + wire.text("digest") + wire.blob(b"%0200d:secret" % number)


def swelling_multi(count):
    """A short request with a long transaction: each `auth` expands to all identities of the connection."""
    return calls.multi(*[("create", calls.create("/swollen", AUTH_ACL, flags=2))] * count)


# -- floods --


def unread_large_values(target):
    target.add(HERD, lambda: repeat(GET_LARGE * 100))


def unread_long_lists(target):
    target.create_children("/list", 1000, 1000)
    target.add(HERD, lambda: repeat(frame("getChildren", calls.watched("/list")) * 100))


def unread_small_responses(target):
    target.owner.do("setData", calls.set_data("/small", bytes(2000)))
    target.add(8, lambda: repeat(frame("getData", calls.watched("/small")) * 2000))


def unread_responses_behind_writes(target):
    target.create_children("/list", 1000, 1000)
    target.add(200, lambda: repeat(SET_SMALL + (GET_LARGE + frame("getChildren", calls.watched("/list"))) * 500))


def znode_grows_under_queued_reads(target):
    grow = frame("setData", calls.set_data("/small", LARGE))
    target.add(1, lambda: [SET_SMALL, grow])
    target.add(100, lambda: [SET_SMALL * 2, SET_SMALL + frame("getData", calls.watched("/small")) * 2000])
    target.slow_disks()


def unread_events(target):
    path = target.owner.create("/" + "e" * 50_000)
    target.add(HERD, lambda: [frame("addWatch", calls.numbered("/", RECURSIVE))])
    changes = frame("multi", calls.multi(*[("setData", calls.set_data(path))] * 10))
    target.add(1, lambda: repeat(changes, 200), reads=True)


def partial_requests(target):
    partial = SET_LARGE[:-1]
    target.add(HERD, lambda: [partial], reads=True)


def partial_handshakes(target):
    partial = wire.blob(LARGE)[:-1]
    target.add(HERD, lambda: [partial], reads=True, session=False)


def large_writes_of_few_connections(target):
    target.add(4, lambda: repeat(SET_LARGE), reads=True)
    target.slow_disks(500)


def large_writes_of_many_connections(target):
    target.add(HERD, lambda: [SET_LARGE], reads=True)
    target.slow_disks()


def small_writes_and_syncs(target):
    requests = (frame("setData", calls.set_data("/small", bytes(2000))) + frame("sync", wire.text("/"))) * 100
    target.add(50, lambda: repeat(requests), reads=True)
    target.slow_disks()


def short_requests_with_long_transactions(target):
    identities = b"".join(wire.blob(struct.pack(">ii", -4, calls.OP["auth"]) + identity(n)) for n in range(50))
    request = frame("multi", swelling_multi(60))
    target.add(20, lambda: [identities, request * 50], reads=True)
    target.slow_disks()


def expensive_reads(target):
    target.create_children("/list", 50_000, 6)
    lists = frame("getChildren", calls.watched("/list")) + frame("getAllChildrenNumber", wire.text("/list"))
    target.add(100, lambda: repeat(lists * 100), reads=True)


def expensive_failing_writes(target):
    checks = [("check", calls.versioned("/small"))] * 10_000 + [("check", calls.versioned("/missing"))]
    request = frame("multi", calls.multi(*checks))
    target.add(50, lambda: repeat(request), reads=True)


def watches_of_many_connections(target):
    numbers, padding = itertools.count(), "w" * 50_000
    watch = lambda: frame("exists", calls.watched(f"/{next(numbers)}{padding}", True))
    target.add(100, lambda: (watch() for _ in range(200)), reads=True)


def unread_admin_listings(target):
    for number in range(200):
        target.owner.request("exists", calls.watched(f"/{number}" + "w" * 100_000, True))
    request = b"GET /commands/watches_by_path HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
    target.flood.add(target.server.admin_port, 60, lambda: [request * 10], session=False)
    for word in (b"wchp", b"wchc", b"cons", b"dump", b"mntr"):
        target.add(60, lambda: [word], session=False)


FLOODS = {
    "standalone": [
        unread_large_values,
        unread_long_lists,
        unread_small_responses,
        unread_responses_behind_writes,
        znode_grows_under_queued_reads,
        unread_events,
        partial_requests,
        partial_handshakes,
        large_writes_of_few_connections,
        large_writes_of_many_connections,
        expensive_reads,
        watches_of_many_connections,
        unread_admin_listings,
    ],
    # A follower forwards writes, and must report its live sessions to the leader in time.
    "follower": [
        large_writes_of_many_connections,
        small_writes_and_syncs,
        short_requests_with_long_transactions,
        expensive_reads,
        expensive_failing_writes,
    ],
}


@pytest.mark.parametrize(("role", "attack"), [(role, attack) for role in FLOODS for attack in FLOODS[role]])
def test_flood(target, attack):
    attack(target)
    target.flood.run_until(after(FLOOD_S))
    target.check()


@pytest.mark.parametrize("role", ["follower"])
def test_reconnect_loop(target):
    """Each connection leaves a session, watches and outstanding writes behind."""
    watches = frame("setWatches", calls.set_watches(3, *(f"/missing{number}" for number in range(2000))))
    requests = handshake(1000) + watches + SET_SMALL * 20

    def reconnect():
        with socket.create_connection(wire.address_of(target.port), wire.PATIENCE) as sock:
            sock.sendall(requests)
            sock.recv(1)

    loops = [Repeater(reconnect, 0) for _ in range(4)]
    try:
        target.flood.run_until(after(FLOOD_S))
        target.check()
    finally:
        for loop in loops:
            loop.stop()


# -- clients that ask for too much --

# Each is a series of (request name, body) that would exhaust the memory, or produce a transaction that no member accepts.
EXCESSES = {
    "oversized request": lambda: [("setData", calls.set_data("/small", LARGE * 8))],
    "multiRead": lambda: [("multiRead", calls.multi(*[("getData", calls.watched("/large"))] * 900))],
    "multi that swells": lambda: [*(("auth", identity(n)) for n in range(50)), ("multi", swelling_multi(20_000))],
    "identities": lambda: (("auth", identity(n)) for n in range(10_000)),
    "watches": lambda: (("addWatch", calls.numbered(f"/{n}" + "w" * 500_000, RECURSIVE)) for n in range(1100)),
    "ephemerals": lambda: (("create", calls.create(f"/{n}" + "e" * 500_000, flags=1)) for n in range(1100)),
}


def is_refused(caller, requests):
    try:
        for name, body in requests:
            if caller.special(-4, calls.OP[name], body)[0] if name == "auth" else caller.error(name, body):
                return True
    except Lost as error:
        return "timed out" not in str(error)
    return False


@pytest.mark.parametrize("role", ["standalone", "follower"])
def test_excess_is_refused(target, subtests):
    for name, requests in EXCESSES.items():
        with subtests.test(name):
            caller = Caller(target.port)
            assert is_refused(caller, requests())
            with contextlib.suppress(Lost):
                caller.close()
    # The session with the ephemerals must be able to end, although one transaction cannot list their paths.
    assert target.owner.exists("/0" + "e" * 500_000) is None
    target.check()


# -- clients that are merely slow or busy --


@pytest.mark.parametrize("role", ["follower"])
def test_slow_reader_keeps_its_session_and_gets_every_response(target):
    """The reader's pings arrive behind reads that the server cannot answer yet, and those are behind a write."""
    reader = target.server.connect(SHORT_TIMEOUT_MS)
    lock = reader.create("/reader", flags=1)
    xids = [reader.send(wire.SET, calls.set_data("/small"))]
    xids += [reader.send(wire.GET, calls.watched("/large")) for _ in range(200)]
    is_over = after(FLOOD_S)
    while not is_over():
        xids.append(reader.send(wire.PING))
        time.sleep(0.1)
    pings = Repeater(lambda: reader.send(wire.PING), 0.1)
    for xid in xids:
        assert reader.receive(xid)[0] == 0
    assert target.owner.exists(lock)
    pings.stop()
    target.check()


@pytest.mark.parametrize("role", ["standalone", "follower"])
def test_writers_under_backpressure_keep_their_sessions(target):
    """The server does not read the writers for longer than their timeout. Every write completes all the same."""
    writers = [target.server.connect(SHORT_TIMEOUT_MS) for _ in range(3)]
    count = 50

    def start_sending(writer):
        frames = itertools.chain(repeat(SET_LARGE, count), repeat(PING))
        return Repeater(lambda: writer.socket.sendall(next(frames)), 0.005)

    target.slow_disks(60_000)
    senders = [start_sending(writer) for writer in writers]
    time.sleep(FLOOD_S + 1)
    target.slow_disks(0)
    for writer in writers:
        assert [writer.receive(1)[0] for _ in range(count)] == [0] * count
        assert writer.receive(-2)[0] == 0
    for sender in senders:
        sender.stop()
    target.check()


def test_removing_a_watch_does_not_scan_the_other_watches(start_server):
    """Compares CPU times of one server, so the speed and the load of the machine cancel out."""
    server = start_server(SETTINGS, "ferrokeeper")
    client = server.connect(60_000)

    def cpu_ticks():
        fields = Path(f"/proc/{server.process.pid}/stat").read_text().rpartition(")")[2].split()
        return int(fields[11]) + int(fields[12])

    def cost(name, mode, count):
        before = cpu_ticks()
        for first in range(0, count, 1000):
            batch = [frame(name, calls.numbered(f"/{number}", mode)) for number in range(first, first + 1000)]
            client.socket.sendall(b"".join(batch))
            assert all(client.receive(1)[0] == 0 for _ in batch)
        return cpu_ticks() - before

    adding = cost("addWatch", PERSISTENT, 300_000)
    removing = cost("removeWatches", ANY_WATCH, 50_000)
    print(f"adding took {adding} ticks, removing {removing}")
    # About a sixth is expected. Scans would take ten billion steps.
    assert removing < 3 * adding
