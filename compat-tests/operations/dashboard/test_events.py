"""What the dashboard's API says about the history of an ensemble, and about members that are down."""

import contextlib
import re
import time

import pytest

from ensemble.scenario import ReconfigScenario, super_session
from harness.session import Unknown
from harness.waiting import eventually
from operations.admin.helpers import get

THREE = ["ferrokeeper"] * 3
ROUNDING_S = 0.01


def wait_event(server, kind, pattern):
    def events():
        return get(server, "/dashboard/api/events").json()["events"]

    def matches(event):
        return (event["server"], event["kind"]) == (server.sid, kind) and re.search(pattern, event["text"])

    eventually(
        lambda: f"the event {kind} {pattern!r} at {server}, among {events()}",
        lambda: any(map(matches, events())),
    )


def wait_down(viewer, member, why):
    """Returns since when the card of `member` says that the member is down, in seconds since 1970."""

    def card():
        return get(viewer, "/dashboard/api/overview").json()["members"][member.sid - 1]

    def since():
        shown = card()
        return shown["state"] == "down" and why in shown["why"] and shown["down_since"]

    return eventually(lambda: f"{member} to be down, and not {card()}", since) / 1000


@pytest.mark.extended
def test_failover_and_reconfiguration_are_events(start_ensemble):
    ensemble = start_ensemble(THREE, settings=ReconfigScenario.SETTINGS, admin=True)
    old = ensemble.leader()
    for follower in ensemble.followers():
        wait_event(old, "join", f"brought server {follower.sid} up to date")
        wait_event(follower, "join", f"joined server {old.sid}, the leader of epoch")

    old.kill()
    new, (follower,) = ensemble.leader(), ensemble.followers()
    wait_event(follower, "departure", f"lost the leader, server {old.sid}: .")
    wait_event(new, "election", "became the leader of epoch")
    wait_event(new, "no_leader", "had no leader for")
    wait_event(new, "warning", "raised the alarm no_spare_voter")

    def is_removed():
        with contextlib.suppress(Unknown):
            return not isinstance(super_session(new).reconfig(leaving=str(old.sid)), int)

    eventually("the reconfiguration", is_removed)
    wait_event(follower, "reconfiguration", f"removes server.{old.sid}=")
    wait_event(new, "resolved", "cleared the alarm no_spare_voter")


@pytest.mark.extended
def test_card_says_since_when_and_why_a_member_is_down(start_ensemble):
    ensemble = start_ensemble(THREE, admin=True)
    leader, (victim, viewer) = ensemble.leader(), ensemble.followers()

    # A follower does not notice that another follower freezes, and no dashboard is open yet.
    before = time.time()
    victim.pause()
    wait_event(leader, "departure", f"lost the connection to server {victim.sid}")
    assert wait_down(viewer, victim, "frozen") > before - ROUNDING_S

    victim.resume()
    ensemble.wait_serving()
    ensemble.wait_equal_zxid()
    before = time.time()
    victim.kill()
    # The first outage must not date the second.
    eventually("the time of the crash", lambda: wait_down(viewer, victim, "not running") > before - ROUNDING_S)


def test_planned_stop_is_told_from_a_crash(start_ensemble):
    ensemble = start_ensemble(THREE, admin=True)
    leader, (first, second) = ensemble.leader(), ensemble.followers()
    first.session().sync()
    before = leader.log()
    first.stop()
    wait_event(leader, "departure", f"a planned stop of server {first.sid}")
    wait_event(leader, "departure", f"lost the connection to server {first.sid}")
    logged = leader.log().removeprefix(before)
    assert f"server {first.sid} is stopping, as planned" in logged and f"server {first.sid} left" not in logged
    leader.stop()
    second.wait_log(f"server {leader.sid} is stopping, as planned")
