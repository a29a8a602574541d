"""A quorum of disks is enough, and nothing less is. Each disk stays stalled until the expected thing has happened."""

import contextlib
import itertools
import os
import select

import pytest

from harness import trees
from harness.project import FERROKEEPER
from harness.server import ferrokeeper
from harness.session import DELETED, EPHEMERAL, Unknown
from harness.waiting import PATIENCE, eventually
from harness.wire import CREATE, PING, Lost, create_body

HOUR_MS = 3_600_000
# No timeout and no lease ends while a disk is stalled.
SETTINGS = {"syncLimit": 10_000, "election.failureTimeoutMs": HOUR_MS, "maxSessionTimeout": HOUR_MS}
IDS = {"follower": 1, "leader": 3, "observer": 4}
# Time for a wrong response. No length of this wait fails a correct server.
WRONG_RESPONSE_S = 1

with_and_without_early_commits = pytest.mark.parametrize("early_commits", ["false", "true"], ids=["default", "early"])


@pytest.fixture
def start(start_ensemble):
    def start(settings=None, observers=0):
        kinds = ["ferrokeeper"]
        ensemble = start_ensemble(kinds * 3, kinds * observers, SETTINGS | (settings or {}), start=False)
        for member in ensemble:
            member.set_disk_faults()
        return ensemble.start()

    return start


@contextlib.contextmanager
def stalled(*members):
    members[0].ensemble.wait_equal_zxid()
    for member in members:
        member.set_disk_faults(slow_ms=HOUR_MS)
    yield
    for member in members:
        member.set_disk_faults()


def patient_session(member):
    session = member.session(HOUR_MS)
    session.read_timeout_s = PATIENCE
    session.connect()
    return session


def pass_lock(sessions, path):
    """Each session watches its predecessor, and releases the lock as soon as it has the lock."""
    queue = [(session, session.create(f"{path}-{session.id}", flags=EPHEMERAL)[0]) for session in sessions]
    for (holder, znode), (waiter, _) in itertools.pairwise(queue):
        assert waiter.exists(znode, watch=True)
        assert holder.delete(znode) == 0
        waiter.wait_events(PATIENCE)
        assert [event[:2] for event in waiter.take_events()] == [(DELETED, znode)]


@with_and_without_early_commits
def test_no_client_waits_for_one_stalled_disk(start, early_commits):
    ensemble = start({"earlyCommits": early_commits}, observers=1)
    sessions = [patient_session(member) for member in ensemble]
    epoch = ensemble.wait_equal_zxid() >> 32
    for role, sid in IDS.items():
        member = ensemble[sid]
        with stalled(member):
            newcomer = patient_session(member)
            pass_lock([newcomer, *sessions], f"/lock-{role}")
            for writer in sessions:
                written = writer.set("/", b"")
                newcomer.sync()
                assert newcomer.exists("/") == written
            assert member.logged_zxid() < written.mzxid, "the disk did not stall"
            assert (member.mode(), written.mzxid >> 32) == (role, epoch)
            assert {session.reconnects for session in (newcomer, *sessions)} == {0}
    trees.compare(ensemble)


@with_and_without_early_commits
def test_two_stalled_disks_of_three_acknowledge_nothing(start, early_commits):
    ensemble = start({"earlyCommits": early_commits}, observers=1)
    writers, readers = ([member.connect(HOUR_MS) for member in ensemble] for _ in range(2))
    for role in ("leader", "follower"):
        working = ensemble[IDS[role]]
        paths = [f"/{role}-{member.sid}" for member in ensemble]
        with stalled(*set(ensemble.participants()) - {working}):
            before = working.zxid()
            xids = [writer.send(CREATE, create_body(path, b"", 0)) for writer, path in zip(writers, paths)]
            eventually("a write on the working disk", lambda: working.logged_zxid() > before)
            assert select.select([writer.socket for writer in writers], [], [], WRONG_RESPONSE_S)[0] == []
            assert not any(reader.exists(path) for reader in readers for path in paths)
        assert {writer.receive(xid)[0] for writer, xid in zip(writers, xids)} == {0}


def test_no_client_waits_for_the_text_log(sandbox):
    """The log file becomes a pipe without a reader, so that opening it blocks."""
    file = sandbox.directory("logs") / "zookeeper.log"
    flags = [f"-Dzookeeper.log.dir={file.parent}"]
    server = sandbox.server({"audit.enable": "true"}, "ferrokeeper", flags=flags, stand_in=sandbox.stand_in())
    os.mkfifo(sandbox.path / "pipe")
    (sandbox.path / "pipe").replace(file)
    client = server.connect()
    for number in range(200):
        client.create(f"/{number:010000}")
    assert "operation=create" not in server.log(), "the log did not stall"
    assert server.stop() == 0


def is_closed(connection):
    try:
        connection.call(PING)
    except Lost:
        return True
    return False


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize(
    ("limit", "value_bytes"), [({"memory.limit": "64m"}, 200_000), ({"syncLimit": 20}, 1)], ids=["memory", "syncLimit"]
)
@pytest.mark.extended
def test_member_leaves_beyond_a_limit_until_its_disk_works(start, role, limit, value_bytes):
    ensemble = start(limit)
    member, healthy = ensemble[IDS[role]], ensemble[2]
    writer, client = patient_session(healthy), member.connect(HOUR_MS)
    client.create("/lock", flags=EPHEMERAL)

    def write_and_ping():
        with contextlib.suppress(Unknown):
            writer.set("/", bytes(value_bytes))
        return is_closed(client)

    with stalled(member):
        eventually(f"{member} to send its client away", write_and_ping)
        eventually(f"{member} to leave", lambda: member.mode() is None)
        moved = healthy.session(HOUR_MS)
        moved.session, moved.last_zxid = client.session, client.last_zxid
        moved.ensure("/after")
        assert moved.exists("/lock").owner == client.session.id
        assert member.mode() is None
    ensemble.wait_serving()
    trees.compare(ensemble)


def apply_without_logging(member, path):
    """The write comes behind a stalled fsync, and so is not even in the page cache. Returns the client."""
    client = member.connect(HOUR_MS)
    unsynced = member.zxid()
    member.wait_log_stalled()
    client.create(path)
    assert member.logged_zxid() < unsynced and not member.on_disk(path.encode())
    return client


@pytest.mark.parametrize(
    ("role", "early_commits"), [("leader", "false"), ("follower", "false"), ("follower", "true"), ("observer", "false")]
)
def test_member_that_is_killed_ahead_of_its_log_loses_nothing(start, role, early_commits):
    ensemble = start({"earlyCommits": early_commits}, observers=int(role == "observer"))
    member = ensemble[IDS[role]]
    with stalled(member):
        client = apply_without_logging(member, "/unlogged")
        member.kill()
        ensemble.kill()

    # A bare quorum. A voter must still have its vote, and must not win with what it had only applied.
    others = [ensemble[1], ensemble[2]] if role == "observer" else [ensemble[2]]
    ensemble.wait_serving(*(each.spawn() for each in (member, *others)))
    resumed = member.connect(session=client.session, last_zxid=client.last_zxid)
    assert resumed.exists("/unlogged")
    assert not member.alarms().keys() & {"lost_data", "data_may_be_lost", "repaired"}
    trees.compare(ensemble)


def test_member_that_is_stopped_ahead_of_its_log_keeps_what_it_has_applied(sandbox, start):
    member, backup = start()[IDS["follower"]], sandbox.path / "backup"
    with stalled(member):
        apply_without_logging(member, "/unlogged")
        member.process.terminate()
    assert member.wait_exit() == 0
    ferrokeeper("backup", member.config, backup)
    assert "/unlogged" in sandbox.run([FERROKEEPER, "tree", "dump", "--from", backup]).stdout
