"""Kills a standalone server under load, and checks after each restart that it kept what it had acknowledged.

CRASH_CYCLES   how often test_sigkill_under_load kills the server (default: 50)
"""

import contextlib
import copy
import itertools
import os
import random
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.project import IS_JAVA, SEED
from harness.session import EPHEMERAL, SEQUENTIAL, SESSION_EXPIRED
from harness.waiting import eventually
from harness.wire import CREATE, Lost, Refused, create_body
from operations.crash.model import Directory, decode, encode, random_write

pytestmark = [pytest.mark.standard, pytest.mark.seeded]

CYCLES = int(os.environ.get("CRASH_CYCLES", 50))
WRITERS, PIPELINE_DEPTH = 4, 16
LONG_MS, SHORT_MS = 600_000, 600
SETTINGS = {"tickTime": 200, "minSessionTimeout": SHORT_MS, "maxSessionTimeout": LONG_MS, "snapCount": 500}


@pytest.fixture
def load(start_server):
    return Load(start_server(SETTINGS), SEED)


@pytest.fixture
def step(subtests):
    """A subtest whose failure also ends the test, because the model no longer matches the server."""

    @contextlib.contextmanager
    def step(name):
        passed = False
        with subtests.test(name):
            yield
            passed = True
        if not passed:
            pytest.fail(f"stopped after {name}", pytrace=False)

    return step


def test_sigkill_under_load(load, step):
    """Acknowledged writes survive, no write survives in part, live sessions resume, and dead ones lose their ephemerals."""
    for cycle in range(1, CYCLES + 1):
        with step(f"kill {cycle}"):
            load.cycle(signal.SIGKILL)
            if cycle % 10 == 0 or cycle == CYCLES:
                load.verify_expiry()


def test_sigkill_during_startup(load, step):
    for cycle in range(1, 4):
        with step(f"cycle {cycle}"):
            load.cycle(signal.SIGKILL)
            load.server.kill()
            for _ in range(3):
                load.server.spawn()
                time.sleep(load.rng.uniform(0.0, 0.8))
                load.server.kill()
            load.restart_and_verify()


def test_sigterm_under_load(load, step):
    """The server exits by itself, with the same guarantees as after SIGKILL."""
    for cycle in range(1, 4):
        with step(f"stop {cycle}"):
            load.cycle(signal.SIGTERM)


def test_sigterm_is_handled_as_soon_as_the_port_is_open(start_server):
    server = start_server(SETTINGS, start=False)

    def listens():
        server.must_run()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", server.port)) == 0

    for _ in range(20):
        server.spawn()
        # Without a pause, or the server would be well past opening its port.
        eventually("the client port to open", listens, interval=0)
        assert server.stop() == (143 if IS_JAVA else 0)


def test_data_directory_is_locked(start_server):
    """A second server exits and the first is unharmed; a crash releases the lock. Java has no such lock."""
    first = start_server(SETTINGS, "ferrokeeper")
    client = first.connect(LONG_MS)
    client.create("/before")

    second = start_server(SETTINGS | {"dataDir": first.data}, "ferrokeeper", start=False)
    assert second.spawn().wait_exit() != 0
    assert str(first.data) in second.log()
    client.create("/after")

    first.kill()
    resumed = second.start().connect(session=client.session, last_zxid=client.last_zxid)
    assert resumed.exists("/before")
    assert resumed.exists("/after")


class Load:
    def __init__(self, server, seed):
        self.server, self.rng = server, random.Random(f"{seed}/load")
        self.writers = [Writer(server, number, seed) for number in range(WRITERS)]
        self.churn = SessionChurn(server, seed)

    def cycle(self, stop_signal):
        """Stops the server after a random number of acknowledged writes, restarts it, and verifies its data."""
        target = self.rng.randrange(WRITERS, 1500)
        acknowledged, stop_now = itertools.count(1), threading.Event()

        def on_acknowledged():
            if next(acknowledged) >= target:
                stop_now.set()

        with ThreadPoolExecutor(WRITERS + 1) as pool:
            try:
                tasks = [pool.submit(writer.run, on_acknowledged) for writer in self.writers]
                for task in tasks:
                    task.add_done_callback(lambda _: stop_now.set())
                tasks.append(pool.submit(self.churn.run))
                stop_now.wait()
                ended_early = any(task.done() for task in tasks[:WRITERS])
            finally:
                status = self.server.stop(stop_signal)
        for task in tasks:
            task.result()
        assert not ended_early, f"a writer lost its connection before the signal; the server's status is {status}"
        self.restart_and_verify()

    def restart_and_verify(self):
        self.server.start()
        for writer in self.writers:
            writer.resume_and_verify()
        self.churn.verify(self.writers[0].connection)

    def verify_expiry(self):
        """Abandoned sessions expire, and that leaves the znodes of live sessions alone."""
        self.churn.verify_expiry(self.writers[0].connection)
        for writer in self.writers:
            assert writer.differences() == []


class Writer:
    """A session that outlives every crash, and writes below a znode of its own."""

    def __init__(self, server, number, seed):
        self.server, self.rng = server, random.Random(f"{seed}/{number}")
        self.connection = server.connect(LONG_MS)
        self.session = self.connection.session
        self.verified = Directory(self.connection.create(f"/w{number}"))  # the server's state at the last verification
        self.stats = {}
        self.write_numbers = itertools.count(1)
        # The (number, operation) of each write since the last verification, and how many of them were acknowledged.
        self.sent, self.acknowledged = [], 0

    def run(self, on_acknowledged):
        """Writes until the connection ends."""
        model, pending = copy.deepcopy(self.verified), []
        with contextlib.suppress(Lost):
            while True:
                while len(pending) < PIPELINE_DEPTH:
                    write = next(self.write_numbers)
                    op = random_write(self.rng, model, write)
                    expected = model.apply(op, self.session.id, write)
                    # Recorded first: the write may take effect although sending fails.
                    self.sent.append((write, op))
                    pending.append((self.connection.send(*encode(op, model.path)), write, op, expected))
                xid, write, op, expected = pending.pop(0)
                error, response = self.connection.receive(xid)
                assert decode(op, error, response, self.stats, write) == expected, op
                self.acknowledged += 1
                on_acknowledged()

    def resume_and_verify(self):
        """The server must have every acknowledged write, and a prefix of the others."""
        # Raises Refused if the server lost the session, and Lost if the server is behind what this client has seen.
        self.connection = self.server.connect(session=self.session, last_zxid=self.connection.last_zxid)
        acknowledged, unacknowledged = self.sent[: self.acknowledged], self.sent[self.acknowledged :]
        self.sent, self.acknowledged = [], 0
        for write, op in acknowledged:
            self.verified.apply(op, self.session.id, write)
        if not (differences := self.differences()):
            return
        for write, op in unacknowledged:
            self.verified.apply(op, self.session.id, write)
            if not self.differences():
                return
        pytest.fail(
            f"{self.verified.path} differs from the {len(acknowledged)} acknowledged writes:\n  "
            + "\n  ".join(differences)
            + f"\nand no prefix of the unacknowledged writes explains that: {unacknowledged}"
        )

    def differences(self):
        return self.verified.differences(self.connection, self.stats)


class SessionChurn:
    """Sessions that start during the load, each with an ephemeral znode.

    A session is then closed, abandoned with a short timeout, or disconnected and resumed after the restart.
    """

    def __init__(self, server, seed):
        self.server, self.rng = server, random.Random(f"{seed}/churn")
        connection = server.connect(LONG_MS)
        self.parent = connection.create("/churn")
        connection.close()
        # Lists of (path, session).
        self.closed, self.abandoned, self.disconnected = [], [], []

    def run(self):
        """Starts 40 sessions, unless the server stops first."""
        fates = [self.disconnected, self.abandoned, self.closed]
        fates += self.rng.choices([self.abandoned, self.closed], k=37)
        with contextlib.suppress(Lost):
            for fate in fates:
                connection = self.server.connect(SHORT_MS if fate is self.abandoned else LONG_MS)
                error, response = connection.call(CREATE, create_body(f"{self.parent}/s-", b"", EPHEMERAL | SEQUENTIAL))
                if error == SESSION_EXPIRED and fate is self.abandoned:
                    continue  # On a busy machine, the short timeout can pass before the first request.
                assert error == 0
                if fate is self.closed:
                    connection.close()
                else:
                    connection.drop()
                fate.append((response.text(), connection.session))

    def verify(self, reader):
        for path, _ in self.closed:
            assert reader.exists(path) is None, f"{path} outlived its closed session"
        for _, session in self.closed[-2:]:
            self.assert_refused(session)
        for path, session in self.disconnected:
            stat = reader.exists(path)
            assert stat and stat.owner == session.id, f"{path} must belong to the live session {session.id:#x}"
            self.assert_refused(session._replace(password=bytes(16)))
            self.server.connect(session=session).close()
            assert reader.exists(path) is None, f"{path} outlived its resumed and closed session"
        self.closed, self.disconnected = [], []

    def verify_expiry(self, reader):
        eventually("abandoned sessions to expire", lambda: not any(reader.exists(path) for path, _ in self.abandoned))
        for _, session in self.abandoned[-5:]:
            self.assert_refused(session)
        self.abandoned = []

    def assert_refused(self, session):
        with pytest.raises(Refused):
            self.server.connect(session=session)
