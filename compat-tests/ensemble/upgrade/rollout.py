"""An ensemble under load whose members change their binaries, and the checks for two versions side by side."""

import contextlib
import json
import os
import signal
from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from ensemble.elections.applications import JavaApplications
from ensemble.histories.checkers import linearizability
from ensemble.histories.history import select
from ensemble.histories.recorders import MovingRegister, Pair, Register
from ensemble.java_client import Endpoint
from ensemble.scenario import Scenario, connected
from ensemble.upgrade.packets import Change, Kind, QuorumTap
from ensemble.workload import SCENARIO
from harness.ensemble import Member
from harness.relay import MemberRelays
from harness.sandbox import Sandbox
from harness.server import SUPER_PASSWORD
from harness.types import Json, JsonObject, Settings, Word, required
from harness.waiting import PATIENCE, eventually
from harness.wire import PING, Lost
from operations.members.tool import hand_over

SESSION_MS = 60_000  # No session of a running client may expire.
PROFILE = SCENARIO._replace(
    clients=SCENARIO.clients | {Register: 3, MovingRegister: 1, Pair: 1}, pace_s=0.1, session_ms=SESSION_MS
)
MUTEX, CONTENDERS = "/mutex", {"a", "b", "c"}
# A starved machine can stretch a hand-over until the members close their connections, as they must.
HAND_OVER_ATTEMPTS = 5
# How long to wait for each kind of packet, counted in pings so that a slow machine gets more time.
# The rarest periodic packet comes once in 8 pings, or at worst once in `syncLimit`.
PINGS_MAX = 160
FROM_FOLLOWER = (Kind.TREECHECK, Kind.HANDOVER, Kind.SESSIONS)
FROM_LEADER = (*FROM_FOLLOWER, Kind.LEASE, Kind.EARLYCOMMIT)


class Fallback(AssertionError):
    """Two members serve together, but without one of Ferrokeeper's additions to the protocol."""


class Rollout:
    """The members switch in the order `first`, `middle`, `last`, so `first` and `last` differ in every mixed ensemble.

    Those two use early commits. `middle` sends snapshots whenever it leads. All links of `first` pass through relays.
    """

    OBSERVERS: Sequence[str] = ()
    # The default failure timeout, and frequent snapshots, so that each version starts from the other's checkpoints.
    SETTINGS: Settings = {"election.failureTimeoutMs": None, "syncLimit": 20, "snapCount": 1000}
    start_scenario = Scenario

    def __init__(self, sandbox: Sandbox, binary: str, change: Change | None = None) -> None:
        self.sandbox, self.change, self.counts = sandbox, change, Counter[str]()
        self.ensemble = ensemble = sandbox.ensemble(
            ["ferrokeeper"] * 3, observers=self.OBSERVERS, settings=self.SETTINGS, admin=True, start=False
        )
        self.last, self.middle, self.first = ensemble.participants()
        for member in ensemble.participants():
            member.settings["forceSnapshotSync" if member is self.middle else "earlyCommits"] = "true"
        self.relays = MemberRelays(sandbox, ensemble, self.first)
        self.prepare_links()
        for member in ensemble:
            member.binary = binary
            member.spawn()
        ensemble.wait_serving()
        self.curator, servers = self.start_curator()
        for name in CONTENDERS:
            self.curator.add_mutex(name, MUTEX, servers, SESSION_MS)
        self.scenario = self.start_scenario(sandbox, ensemble, PROFILE)

    def prepare_links(self) -> None:
        self.taps = {
            (leader, follower): QuorumTap(relay, leader, follower, self.change)
            for (follower, port), relay in self.relays.routes.items()
            for leader in self.ensemble
            if port == leader.quorum_port
        }

    def start_curator(self) -> tuple[JavaApplications, Iterable[Endpoint]]:
        """Returns the program, and the servers to which its clients should connect."""
        return JavaApplications(self.sandbox, self.ensemble), self.ensemble

    def roll(self, binary: str) -> None:
        """Switches a follower and the observers after a stop, a follower after a crash, and then the leader."""
        self.switch(self.first, binary, signal.SIGTERM, leader=self.last)
        self.exercise_mixed()
        self.sync(self.middle, self.first, Kind.SNAP)
        for observer in self.ensemble.observers():
            self.sync(self.first, observer, Kind.DIFF)
            self.switch(observer, binary, signal.SIGTERM, leader=self.first)
            self.sync(self.middle, observer, Kind.SNAP)
        self.switch(self.middle, binary, signal.SIGKILL, leader=self.first)
        self.exercise_mixed()
        self.switch(self.last, binary, signal.SIGTERM, leader=self.last)

    def switch(self, member: Member, binary: str, how: signal.Signals, leader: Member) -> None:
        self.lead(leader)
        self.progress()
        assert member.stop(how) == (0 if how == signal.SIGTERM else -how)
        member.binary = binary
        source = self.last if member is self.first else self.first
        # A member that cannot read its files would repair itself, and no client would notice.
        assert not self.rejoin(source, member)[Kind.SNAP], f"{member} did not continue from its files"
        assert not list(member.data.glob("ferrokeeper/quarantine/*")), f"{member} has set files aside"
        assert os.path.samefile(executable(member), binary)
        with self.curator.mutexes_paused():
            self.scenario.compare_trees()
        self.counts["switches"] += 1

    def exercise_mixed(self) -> None:
        assert not os.path.samefile(executable(self.first), executable(self.last))
        self.check_additions()
        for leader, follower in self.both_directions():
            self.sync(leader, follower, Kind.DIFF)
            self.fault("kills", leader, leader, leader.kill, leader.spawn)
            self.fault("freezes", leader, leader, leader.pause, leader.resume)
            self.fault("partitions", leader, self.first, self.relays.cut, self.relays.heal)

    def finish(self) -> dict[str, int]:
        """Runs the checkers, and returns the counts of the whole run."""
        self.progress()
        with self.curator.mutexes_paused():
            self.scenario.finish()
        records = self.scenario.workload.history.records
        verdict = linearizability.check(records)
        assert verdict["keys"] and not verdict["undecided"] and not verdict["stale reads excluded"], verdict
        return {
            **self.counts,
            "faults": sum(self.counts[name] for name in ("kills", "freezes", "partitions")),
            "restarts": sum(member.runs - 1 for member in self.ensemble),
            "operations_checked": len(select(records, "set", "read")),
            "lock_acquisitions": len(self.acquisitions()),
        }

    # -- faults --

    def fault(
        self, name: str, leader: Member, victim: Member, begin: Callable[[], object], end: Callable[[], object]
    ) -> None:
        """The other two members must serve during the fault. A mutex may stay with a client of the victim until the end."""
        self.lead(leader)
        begin()
        self.scenario.members.remove(victim)
        self.scenario.progress(3)
        self.scenario.members.append(victim)
        end()
        self.progress()
        self.counts[name] += 1

    def sync(self, leader: Member, follower: Member, kind: Kind) -> None:
        """Has the follower crash and catch up. Repeats that if a needless election has changed the leader."""
        assert leader.binary != follower.binary

        def attempt() -> int:
            self.lead(leader)
            follower.kill()
            self.counts["kills"] += 1
            return self.rejoin(leader, follower)[kind]

        eventually(f"{leader} to send {kind.name} to {follower}", attempt)
        self.counts[f"{kind.name.lower()}_syncs"] += 1

    def rejoin(self, leader: Member, member: Member) -> Counter[int]:
        """Starts a member after it has missed some writes, and returns the packets that this leader has sent it."""
        self.lead(leader)
        self.progress()
        return self.restart_and_count(leader, member)

    def restart_and_count(self, leader: Member, member: Member) -> Counter[int]:
        """Restarts the member, and counts the packets of its synchronisation by kind."""
        tap = self.taps[leader, member]
        tap.reset()
        self.scenario.restart(member)
        return tap.sent[leader]

    # -- additions to the protocol --

    def check_additions(self) -> None:
        """Members skip what they do not understand, so an ensemble that serves may still have lost a protection."""
        for leader, follower in self.both_directions():
            self.taps[leader, follower].reset()
            self.check_hold(leader, follower)
            self.check_packets(leader, follower)
        for member in (self.first, self.last):
            self.check_queries(member)

    def check_hold(self, leader: Member, follower: Member) -> None:
        """A follower keeps its connections through a hand-over only if it has understood the leader's leases."""
        for _ in range(HAND_OVER_ATTEMPTS):
            self.lead(leader)
            with contextlib.closing(connected(follower, SESSION_MS)) as session, contextlib.suppress(Lost):
                self.progress()
                self.lead(follower)
                assert required(session.connection).call(PING)[0] == 0
                return
        raise Fallback(f"{follower} closes its connections when {leader} hands over")

    def check_packets(self, leader: Member, follower: Member) -> None:
        sent = self.taps[leader, follower].sent
        limit = sent[follower][Kind.PING] + PINGS_MAX

        def missing() -> list[str]:
            expected = {leader: FROM_LEADER, follower: FROM_FOLLOWER}
            return [f"{each} sent no {kind.name}" for each in sent for kind in expected[each] if not sent[each][kind]]

        def is_decided() -> bool:
            self.lead(leader)
            return not missing() or sent[follower][Kind.PING] > limit

        eventually(lambda: f"packets: {missing()}", is_decided, interval=0.2)
        if absent := missing():
            raise Fallback(", ".join(absent))

    def check_queries(self, member: Member) -> None:
        """The member's tools ask all members on their client ports, and its dashboard asks on their election ports."""

        def tool(*arguments: Word) -> Json:
            options = ["--server", member.connect_string, "--auth", f"digest:{SUPER_PASSWORD}", "--output", "json"]
            return json.loads(self.sandbox.run([member.binary, *arguments, *options]).stdout)

        def dashboard(view: str) -> Json:
            return member.http("GET", f"/dashboard/api/{view}").json()

        def wait_all(what: str, ask: Callable[[], list[JsonObject]], key: str, field: str) -> None:
            """Every member must have an entry with a field that ZooKeeper's `srvr` does not give."""
            responders = lambda: {entry.get(key) for entry in ask() if entry.get(field)}
            eventually(
                lambda: f"all members in {what} of {member}: {ask()}",
                lambda: responders() >= self.ensemble.servers.keys(),
                interval=0.5,
            )

        wait_all("`ensemble`", lambda: tool("ensemble", "--wait", f"{PATIENCE}s")["members"], "id", "disk_free_bytes")
        wait_all("`events`", lambda: tool("events")["events"], "server", "kind")
        wait_all("the dashboard's overview", lambda: dashboard("overview")["members"], "id", "disk_free")
        wait_all("the dashboard's events", lambda: dashboard("events").get("events", []), "server", "kind")

    # -- load and roles --

    def both_directions(self) -> tuple[tuple[Member, Member], ...]:
        return (self.first, self.last), (self.last, self.first)

    def lead(self, member: Member) -> None:
        self.ensemble.wait_serving()
        hand_over(self.sandbox, member)
        self.ensemble.wait_serving()

    def progress(self) -> None:
        """Waits until the workload has advanced, and each contender has had the mutex again."""
        before = len(self.acquisitions())
        self.scenario.progress(3)
        waiting = lambda: CONTENDERS - set(self.acquisitions()[before:])
        eventually(lambda: f"{waiting()} to get the mutex", lambda: not waiting(), interval=0.2)

    def acquisitions(self) -> list[str]:
        holders = self.curator.holders(MUTEX)
        shared = [names for names in holders if len(names) > 1]
        assert not shared, f"the mutex had several holders at once: {shared}"
        return [name for names in holders for name in names]


def executable(member: Member) -> str:
    return f"/proc/{member.pid}/exe"
