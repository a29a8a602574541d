"""Java and Ferrokeeper alternate on one directory, and each is killed under load. No acknowledged write is lost."""

import collections
import contextlib
import itertools
import random
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.session import multi_body, set_body
from harness.waiting import eventually
from harness.wire import CREATE, DELETE, MULTI, SET, Lost, create_body, text
from operations.java_files.files import LONG_SESSIONS, SESSION_MS, has_snapshot_after, quarantined, start_as

pytestmark = [pytest.mark.java, pytest.mark.seeded, pytest.mark.slow]

OTHER = {"java": "ferrokeeper", "ferrokeeper": "java"}
# Some kills interrupt a snapshot, or the start of a new log file.
SMALL_FILES = {"snapCount": 100, "preAllocSize": 256}
SYNC_MESSAGES = {
    "java": {
        "DIFF": "Getting a diff from the leader",
        "TRUNC": "Truncating log to get in sync",
        "SNAP": "Getting a snapshot from leader",
    },
    "ferrokeeper": {method: f"the leader sends {method}" for method in ("DIFF", "TRUNC", "SNAP")},
}


class Queue:
    """Write N raises the version of /queue to N + 1, creates entry N, and deletes entry N - LENGTH.

    The tree stays small, and yet shows the loss of any write: the entry that the write deletes would stay for ever.
    """

    LENGTH = 40
    IN_FLIGHT = 8

    def __init__(self, server):
        self.acknowledged = self.sent = 0
        with contextlib.closing(server.connect(SESSION_MS)) as connection:
            connection.create("/queue")

    @staticmethod
    def data(number):
        """Some entries span several disk blocks."""
        return f"{number},".encode() * (3000 if number % 17 == 0 else number % 50)

    def next_write(self):
        number = self.sent
        self.sent += 1
        parts = [
            (SET, set_body("/queue", b"", number)),
            (CREATE, create_body(f"/queue/{number}", self.data(number), 0)),
        ]
        if number >= self.LENGTH:
            parts.append((DELETE, text(f"/queue/{number - self.LENGTH}") + struct.pack(">i", -1)))
        return multi_body(parts)

    def write_until(self, server, kill):
        """Writes until the connection ends. Another thread calls `kill` at a random moment."""
        connection = server.connect(SESSION_MS)
        target = self.acknowledged + random.randint(10, 150)
        in_flight = collections.deque()
        killing = None

        def kill_soon():
            time.sleep(random.uniform(0, 0.01))
            try:
                kill()
            finally:
                server.kill()  # Ends the load even if `kill` fails.

        with ThreadPoolExecutor(1) as thread, contextlib.suppress(Lost):
            while True:
                while len(in_flight) < self.IN_FLIGHT:
                    in_flight.append(connection.send(MULTI, self.next_write()))
                error, reply = connection.receive(in_flight.popleft())
                assert (error, reply.take(">i")) == (0, SET)
                self.acknowledged += 1
                if self.acknowledged == target:
                    killing = thread.submit(kill_soon)
        connection.drop()
        assert killing, "the connection ended before the kill"
        killing.result()

    def check(self, server):
        """A write that has been read counts as acknowledged. One that was missing must not appear later."""
        with contextlib.closing(server.connect(SESSION_MS)) as connection:
            count = connection.exists("/queue").version
            assert self.acknowledged <= count <= self.sent, str(server)
            entries = {int(name): connection.read(f"/queue/{name}")[0] for name in connection.children("/queue")}
            assert entries == {number: self.data(number) for number in range(count)[-self.LENGTH :]}, str(server)
            assert connection.children("/") == ["queue", "zookeeper"], str(server)
        self.acknowledged = self.sent = count
        if server.kind == "ferrokeeper":
            assert not server.alarms().keys() & {"files_lost", "data_may_be_lost", "repaired", "trees_differ"}


@pytest.mark.parametrize("kills", [18, pytest.param(50, marks=pytest.mark.release)])
def test_kills_of_a_standalone_server(sandbox, kills):
    server = sandbox.server(LONG_SESSIONS | SMALL_FILES | {"dataLogDir": sandbox.directory("logs")}, "ferrokeeper")
    queue = Queue(server)

    def kill_after_a_snapshot():
        zxid = server.zxid()
        eventually("a snapshot under load", lambda: has_snapshot_after(server, zxid))
        server.kill()

    for turn in range(kills):
        queue.write_until(server, kill_after_a_snapshot if turn % 9 == 2 else server.kill)
        if turn % 3 == 0 and server.kind == "ferrokeeper":
            # Java also starts after a start that was interrupted.
            server.spawn()
            time.sleep(random.uniform(0, 0.1))
            server.must_run()
            server.kill()
        queue.check(start_as(server, OTHER[server.kind]))
    assert quarantined(server) == []


class Turns:
    """One member alternates, and its two peers run Ferrokeeper. Each turn kills all three, and starts them again."""

    def __init__(self, sandbox):
        settings = LONG_SESSIONS | {"initLimit": 240, "syncLimit": 240}
        self.ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=settings, start=False)
        *self.peers, self.member = self.ensemble
        self.member.settings |= SMALL_FILES
        self.ensemble.start()
        self.queue = Queue(self.member)

    def only_copy(self):
        """The member returns with a peer that has missed the load, so the writes must come from the member's files."""
        behind = next(peer for peer in self.peers if peer.mode() == "follower")
        [current] = set(self.peers) - {behind}
        behind.kill()
        self.queue.write_until(self.member, self.member.kill)
        current.kill()
        self.ensemble.wait_serving(self.switch(), behind.spawn())
        assert self.member.mode() == "leader"
        self.ensemble.wait_serving(current.spawn())

    def trunc(self):
        """The member leads, and dies with a write that no peer has."""
        connection = self.member.connect(SESSION_MS)
        path = f"/uncommitted-{self.member.runs}"

        def kill():
            for peer in self.peers:
                peer.pause()
            connection.send(CREATE, create_body(path, b"", 0))
            eventually("the leader to log the write", lambda: self.member.on_disk(path.encode()))
            self.member.kill()

        self.queue.write_until(self.member, kill)
        connection.drop()
        self.rejoin("TRUNC")

    def snap(self):
        self.queue.write_until(self.member, self.member.kill)
        self.rejoin("SNAP")

    def diff(self):
        """The member follows, and misses a session."""
        self.queue.write_until(self.member, self.member.kill)
        self.ensemble.leader().connect(SESSION_MS).close()
        self.rejoin("DIFF")

    def rejoin(self, method):
        self.ensemble.kill()
        for peer in self.peers:
            peer.flags = ["-Dzookeeper.forceSnapshotSync=true"] if method == "SNAP" else []
            peer.spawn()
        self.ensemble.wait_serving()
        self.ensemble.wait_serving(self.switch())
        messages = SYNC_MESSAGES[self.member.kind]
        eventually("the method in the log", lambda: any(message in self.member.log() for message in messages.values()))
        assert messages[method] in self.member.log()
        assert method == "SNAP" or messages["SNAP"] not in self.member.log()

    def switch(self):
        self.member.kind = OTHER[self.member.kind]
        return self.member.spawn()


@pytest.mark.parametrize("kills", [10, pytest.param(20, marks=pytest.mark.release)])
def test_kills_of_a_member_with_trunc_and_snap(sandbox, kills):
    turns = Turns(sandbox)
    # The length is odd, so both implementations take each turn.
    cycle = itertools.cycle([turns.only_copy, turns.trunc, turns.only_copy, turns.snap, turns.diff])
    for turn in itertools.islice(cycle, kills):
        turn()
        for server in (turns.member, *turns.peers):
            turns.queue.check(server)
    assert not {"damaged", "diverged", "rolled-back"} & set(quarantined(turns.member))
