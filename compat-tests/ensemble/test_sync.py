"""A leader brings a returning follower or observer up to date with DIFF, SNAP or TRUNC."""

import os

from ensemble.mixes import mixes
from ensemble.scenario import super_session
from ensemble.syncs import assert_synced_by, pause_during_snapshot
from harness import trees
from harness.waiting import eventually
from harness.wire import CREATE2, create_body

# A snapshot of this tree is far larger than the socket buffers, and only a snapshot queues that many bytes.
LARGE_ZNODES, LARGE_ZNODE_BYTES = 160, 400_000


def assert_synced_from_scratch(server):
    """A Ferrokeeper leader that still has its whole log may send the log instead of a snapshot."""
    assert_synced_by(server, *(("SNAP", "DIFF") if server.ensemble.leader().kind == "ferrokeeper" else ("SNAP",)))


@mixes(
    extended=["ferrokeeper,java-3.9,java-3.8"],
    release=[
        "java,ferrokeeper,ferrokeeper",
        "java-3.8,ferrokeeper,java",
        "debian,ferrokeeper,java",
        "ferrokeeper,java,java-3.8",
        "ferrokeeper,debian,java",
        "java,ferrokeeper,java-3.8,java-3.8,java-3.9",
        "ferrokeeper,java,java-3.8,java-3.8,java-3.9",
        "ferrokeeper",
    ],
)
def test_follower_diff(start_scenario):
    scenario = start_scenario()
    for follower in scenario.ensemble.followers():
        follower.kill()
        scenario.progress()
        scenario.restart(follower)
        assert_synced_by(follower, "DIFF")
        scenario.compare_trees()
    scenario.finish()


@mixes(
    extended=["ferrokeeper,java,java-3.8"],
    release=[
        "java,ferrokeeper,ferrokeeper",
        "java-3.8,ferrokeeper,java",
        "debian,ferrokeeper,java",
        "ferrokeeper,debian,java",
        "java-3.8,ferrokeeper,java,java-3.8,java-3.9",
        "ferrokeeper,java,java-3.8,java-3.8,java-3.9",
        "ferrokeeper",
    ],
)
def test_follower_snap(start_scenario):
    scenario = start_scenario()
    for follower in scenario.ensemble.followers():
        follower.kill()
        follower.wipe()
        scenario.progress()
        scenario.restart(follower)
        assert_synced_from_scratch(follower)
        scenario.compare_trees()
    scenario.finish()


@mixes(
    extended=["java-3.9.5,ferrokeeper,java-3.8 observer=ferrokeeper"],
    release=[
        "java,ferrokeeper,java-3.8 observer=ferrokeeper",
        "java,java-3.8,ferrokeeper observer=ferrokeeper",
        "java-3.8,java,java-3.9 observer=ferrokeeper",
        "debian,debian,java observer=ferrokeeper",
        "ferrokeeper,ferrokeeper,java-3.8 observer=java",
        "ferrokeeper,ferrokeeper,java observer=java-3.8",
        "ferrokeeper,ferrokeeper,java observer=debian",
        "ferrokeeper,java,ferrokeeper,java-3.8,java-3.9 observer=ferrokeeper",
        "ferrokeeper",
    ],
)
def test_observer_recovery(start_scenario):
    """An observer survives a change of leader, catches up with DIFF and SNAP, and does not count towards a quorum."""
    scenario = start_scenario(observers=1)
    ensemble = scenario.ensemble
    observer = ensemble.observers()[0]
    scenario.progress()
    leader = ensemble.leader()
    leader.kill()
    ensemble.leader()
    ensemble.wait_serving(observer)
    scenario.progress()
    scenario.restart(leader)
    scenario.compare_trees()

    observer.kill()
    scenario.progress()
    scenario.restart(observer)
    assert_synced_by(observer, "DIFF")
    scenario.compare_trees()

    observer.kill()
    observer.wipe()
    scenario.restart(observer)
    assert_synced_from_scratch(observer)

    followers = ensemble.followers()
    for follower in followers:
        follower.kill()
    scenario.wait_quorum_lost()
    scenario.restart(*followers)
    scenario.finish()


@mixes(
    release=[
        "ferrokeeper,java-3.9.5,java-3.8",
        "ferrokeeper,java,java-3.8",
        "java,ferrokeeper,java-3.9",
        "java-3.8,ferrokeeper,ferrokeeper",
        "ferrokeeper",
    ],
)
def test_leader_killed_during_snap(start_scenario):
    """A follower discards a partial snapshot, and gets a complete one from the next leader."""
    scenario = start_scenario(settings={"forceSnapshotSync": "true"})
    ensemble = scenario.ensemble
    session = super_session(ensemble.leader())
    session.ensure("/large")
    for number in range(LARGE_ZNODES):
        session.ensure(f"/large/{number}", os.urandom(LARGE_ZNODE_BYTES))
    session.close()
    interrupted = []
    for _ in range(2):
        leader = ensemble.leader()
        follower = next(server for server in ensemble.followers() if server not in interrupted)
        interrupted.append(follower)
        follower.kill()
        # Without its data, a Ferrokeeper member would not vote for the next leader.
        if follower.kind != "ferrokeeper":
            follower.wipe()
        scenario.progress()
        follower.spawn()
        pause_during_snapshot(follower, leader)
        leader.kill()
        follower.resume()
        ensemble.wait_serving()
        assert len(trees.RECEIVED_SNAPSHOT.findall(follower.log())) >= 2, "the first snapshot was not interrupted"
        scenario.progress()
        scenario.restart(leader)
        scenario.compare_trees()
    scenario.finish()


class UncommittedTail:
    """Writes that only the leader has logged. The constructor kills all servers."""

    def __init__(self, ensemble, session, writes):
        self.ensemble, self.session = ensemble, session
        self.leader, self.followers = ensemble.leader(), ensemble.followers()
        self.paths = [f"/tail/uncommitted-{number}" for number in range(writes)]
        for follower in self.followers:
            follower.pause()
        for path in self.paths:
            session.connection.send(CREATE2, create_body(path, b"uncommitted", 0))
        eventually(f"{self.leader} to log the writes", lambda: self.leader.on_disk(self.paths[-1].encode()))
        # The paused followers die without reading the proposals from their sockets.
        for server in (self.leader, *self.followers):
            server.kill()
        session.lose()
        session.ports = lambda: [server.port for server in ensemble.running()]

    @classmethod
    def under_load(cls, scenario):
        scenario.workload.pause()
        leader = scenario.ensemble.leader()
        session = super_session(leader)
        session.ensure("/tail")
        # An abandoned session that expired later would add a transaction.
        live = str(len(scenario.workload.clients) + 1)
        eventually("abandoned sessions to expire", lambda: leader.mntr().get("global_sessions") == live)
        scenario.ensemble.wait_equal_zxid()
        return cls(scenario.ensemble, session, writes=10)

    def surviving_paths(self, server):
        reader = super_session(server)
        reader.sync()
        paths = [path for path in self.paths if reader.exists(path)]
        reader.close()
        return paths

    def assert_discarded(self):
        for server in self.ensemble:
            assert self.surviving_paths(server) == [], str(server)
        # The session survives the loss of its writes.
        self.session.ensure("/tail/after")
        self.session.delete("/tail/after")
        self.session.close()

    def assert_committed(self):
        for server in self.ensemble:
            assert self.surviving_paths(server) == self.paths, str(server)
        self.session.ping()
        self.session.close()


@mixes(
    standard=["java,ferrokeeper,ferrokeeper"],
    extended=["ferrokeeper"],
    release=[
        "ferrokeeper,java,java-3.8",
        "ferrokeeper,java-3.8,java",
        "ferrokeeper,debian,java",
        "java,ferrokeeper,java-3.8",
        "java-3.8,ferrokeeper,java",
        "debian,ferrokeeper,java",
        "java,ferrokeeper,java-3.8,java-3.8,java-3.9",
        "ferrokeeper,java,java-3.8,java-3.8,java-3.9",
    ],
)
def test_uncommitted_tail_is_truncated(start_scenario):
    """The followers elect a new leader, so the old leader must truncate its log when it returns."""
    # Otherwise each session that resumes would put a transaction into the new epoch.
    scenario = start_scenario(settings={"election.seamless": "false"})
    for _ in range(2):
        tail = UncommittedTail.under_load(scenario)
        scenario.restart(*tail.followers)
        # Java sends TRUNC only while the new epoch has no transaction, and SNAP otherwise.
        scenario.restart(tail.leader)
        assert_synced_by(tail.leader, "TRUNC")
        tail.assert_discarded()
        scenario.workload.resume()
    scenario.finish()


@mixes(release=["java,ferrokeeper,java-3.8", "ferrokeeper,java,java-3.8", "ferrokeeper"])
def test_uncommitted_tail_is_replaced(start_scenario):
    """The old leader returns after the new epoch has committed many transactions."""
    scenario = start_scenario()
    tail = UncommittedTail.under_load(scenario)
    scenario.restart(*tail.followers)
    scenario.workload.resume()
    scenario.progress()
    scenario.restart(tail.leader)
    scenario.workload.pause()
    tail.assert_discarded()
    scenario.workload.resume()
    scenario.finish()


@mixes(release=["java,ferrokeeper,java-3.8", "ferrokeeper,java,java-3.8", "ferrokeeper"])
def test_uncommitted_tail_is_committed(start_scenario):
    """The old leader returns with one follower, and wins the election with the highest zxid."""
    scenario = start_scenario()
    tail = UncommittedTail.under_load(scenario)
    scenario.restart(tail.leader, tail.followers[0])
    assert tail.leader.mode() == "leader"
    scenario.workload.resume()
    scenario.restart(tail.followers[1])
    scenario.workload.pause()
    tail.assert_committed()
    scenario.workload.resume()
    scenario.finish()


@mixes(release=["java,ferrokeeper,ferrokeeper", "java-3.8,ferrokeeper,ferrokeeper", "ferrokeeper"])
def test_uncommitted_tail_before_an_idle_epoch(start_mix):
    """A leader dies with the first write of its epoch, and the next epoch has no writes.

    The old leader returns for a third election. Its write must stay discarded, also after it replays its own log.
    """
    # Otherwise the resumed session would log the epoch's first transaction.
    ensemble = start_mix(settings={"election.seamless": "false"})
    session = super_session(ensemble.leader())
    session.ensure("/tail")
    ensemble.wait_equal_zxid()
    ensemble.kill()
    session.lose()
    ensemble.start()
    session.connect()
    tail = UncommittedTail(ensemble, session, writes=1)
    for quorum in (tail.followers, [tail.followers[0], tail.leader]):
        ensemble.kill()
        for server in quorum:
            server.spawn()
        ensemble.wait_serving()
    tail.followers[1].spawn()
    ensemble.wait_serving()
    super_session(tail.leader).close()
    tail.leader.stop()
    tail.leader.spawn()
    ensemble.wait_serving()
    tail.assert_discarded()
