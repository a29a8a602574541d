"""Elections as the Java client, Curator's LeaderLatch, Kazoo and ClickHouse experience them."""

import itertools
from typing import NamedTuple

import pytest

from ensemble.elections.applications import JavaApplications
from ensemble.elections.audit import Writes, applied, holders, write_violations
from ensemble.elections.workload import LONG_SESSION_MS, Workload
from harness.ensemble import OVERDUE
from harness.relay import MemberRelays
from harness.sandbox import Sandbox
from harness.waiting import eventually
from operations.members.tool import hand_over

THREE = ["ferrokeeper"] * 3
# With this syncLimit, ZooKeeper's rules would let a member that is cut off answer pings for 30 s. No test
# here cuts the power, so a slow disk need not prolong the elections.
SETTINGS = {"syncLimit": 60, "forceSync": "no"}


class Timing(NamedTuple):
    failure_timeout_ms: int | None
    victims_session_ms: int


TIMINGS = [
    # The first holder of the latch is told 4 s or more before its session expires, which outlasts a stall.
    pytest.param(Timing(2000, 15_000), id="relaxed"),
    # The default failure timeout, and the shortest session of a stock zoo.cfg. Needs a machine that is not starved.
    pytest.param(Timing(None, 4000), id="stock", marks=pytest.mark.release),
]


def assert_unnoticed(name, scenario, must_resend):
    """Runs `scenario(sandbox)`, which returns a workload and the epoch that it should end in, and audits the workload.

    A starved machine can stretch an election until members close their connections, as they must, or depose a survivor.
    Such a run has to be safe, and is repeated if a client has noticed.
    """
    for attempts_left in (2, 1, 0):
        with Sandbox(name) as sandbox:
            workload, planned_epoch = scenario(sandbox)
            workload.wait_progress()
            workload.stop()
            workload.assert_safe()
            survivors = workload.survivors
            try:
                workload.assert_undisturbed()
                assert not must_resend or any(int(member.mntr()["election_resent_writes"]) for member in survivors)
                return
            except AssertionError:
                was_held_too_long = any(OVERDUE in member.log() for member in survivors)
                if not attempts_left or not (was_held_too_long or epoch(survivors[0]) > planned_epoch):
                    raise


def epoch(member):
    return member.wait_serving().zxid() >> 32


@pytest.mark.java
@pytest.mark.parametrize("timing", TIMINGS)
@pytest.mark.parametrize(
    "role, fault",
    [("leader", "killed"), ("leader", "terminated"), ("leader", "frozen"), ("leader", "cut"), ("follower", "cut")],
)
def test_clients_of_survivors_notice_nothing(role, fault, timing):
    def scenario(sandbox):
        settings = SETTINGS | {"election.failureTimeoutMs": timing.failure_timeout_ms}
        ensemble = sandbox.ensemble(THREE, settings=settings, start=False)
        victim = ensemble[3 if role == "leader" else 1]
        survivors = [member for member in ensemble if member is not victim]
        if fault == "cut":
            relays = MemberRelays(sandbox, ensemble, victim)
            begin, end = relays.cut, relays.heal
        else:
            begin = {"killed": victim.kill, "terminated": victim.stop, "frozen": victim.pause}[fault]
            end = victim.resume if fault == "frozen" else victim.spawn
        ensemble.start()
        workload = Workload(sandbox, ensemble, survivors)
        workload.add_clients_of_victim(victim, timing.victims_session_ms)
        workload.start()
        # A needless election on a starved machine may have changed the roles.
        hand_over(sandbox, ensemble[3])

        planned_epoch = epoch(ensemble[3]) + (role == "leader")
        begin()
        workload.wait_victim_replaced()
        workload.wait_progress()
        end()
        eventually("the victim to rejoin", lambda: victim.zxid() >> 32 >= planned_epoch)
        return workload, planned_epoch

    assert_unnoticed(f"{role}-{fault}", scenario, must_resend=role == "leader" and fault in ("frozen", "cut"))


@pytest.mark.java
@pytest.mark.slow
@pytest.mark.timeout(2400)
@pytest.mark.parametrize("count", [40, pytest.param(200, marks=pytest.mark.release)])
def test_no_client_notices_hand_overs(count):
    def scenario(sandbox):
        ensemble = sandbox.ensemble(THREE, settings=SETTINGS)
        workload = Workload(sandbox, ensemble, list(ensemble))
        workload.start()
        for number, successor in zip(range(count), itertools.cycle(ensemble)):
            hand_over(sandbox, successor)
            if number % 20 == 0:
                workload.wait_progress()
        assert epoch(ensemble.leader()) > count
        return workload, 1 + count

    assert_unnoticed("hand-overs", scenario, must_resend=True)


@pytest.mark.java
def test_audit_fails_if_a_client_resends_blindly(sandbox, start_ensemble):
    """With ZooKeeper's behaviour, an election fails writes that have been applied."""
    ensemble = start_ensemble(THREE, settings={"election.seamless": "false"})
    ensemble.leader().session().ensure("/blind")
    java = JavaApplications(sandbox, ensemble)
    java.add_writer("/blind", ensemble, LONG_SESSION_MS, 0, "resends_blindly")
    java.start()
    writes = lambda: java.writes()["/blind"]

    def election_causes_duplicates():
        before = writes()
        eventually("writes", lambda: writes().acknowledged > before.acknowledged + 500)
        leader = ensemble.leader()
        leader.kill()
        eventually("the resent writes", lambda: writes().recoveries > before.recoveries)
        leader.start()
        return {"duplicated", "reordered"} <= write_violations(writes(), applied(leader, "/blind")).keys()

    eventually("an election with applied writes in flight", election_causes_duplicates)


def test_audit_finds_each_violation():
    writes = Writes("/a", sent=4, failed=[2, 3], absent=[3])
    assert write_violations(writes, [0, 1]) == write_violations(writes, [0, 1, 2]) == {}
    assert write_violations(writes, [0, 1, 1]) == {"duplicated": [1]}
    assert write_violations(writes, [1, 0]) == {"reordered": [0]}
    assert write_violations(writes, [0, 2]) == {"lost": [1]}
    assert write_violations(writes, [0, 1, 3]) == {"applied after seen absent": [3]}
    leadership = [("/a", "x", True), ("/b", "z", True), ("/a", "y", True), ("/a", "x", False)]
    assert holders(leadership, "/a") == [{"x"}, {"x", "y"}, {"y"}]
