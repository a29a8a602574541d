"""A member that was frozen says so itself: in its log, in `events`, `slow` and `session`, and on the dashboard."""

import re
import time

import pytest

from harness.waiting import eventually
from harness.wire import CREATE, create_body
from security import calls

HOUR_MS = 3_600_000
SETTINGS = {"maxSessionTimeout": HOUR_MS}


def of_kind(answer, kind):
    return [event for event in answer["events"] if event["kind"] == kind]


def long_pauses(events):
    return [event["server"] for event in events if event["kind"] == "pause" and event["length_ms"] >= 2000]


def now_ms():
    return int(time.time() * 1000)


@pytest.mark.extended
def test_frozen_follower_and_frozen_leader(start_ensemble, ask, tool):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=SETTINGS, admin=True)
    leader, (victim, other) = ensemble.leader(), ensemble.followers()
    client = victim.connect(HOUR_MS)

    began, logged = now_ms(), victim.log()
    victim.pause()
    leader.wait_log("read timed out")
    victim.resume()
    is_back = lambda answer: not answer["warnings"] and f"server {victim.sid} joined" in str(answer["events"])
    answer = ask(other, "events", "--since", str(began), until=is_back)
    events = answer["events"]
    assert [event["unix_ms"] for event in events] == sorted(event["unix_ms"] for event in events)
    assert long_pauses(events) == [victim.sid] and of_kind(answer, "election") == []
    departures = [event["text"] for event in of_kind(answer, "departure")]
    assert f"server {leader.sid} lost the connection to server {victim.sid}" in departures
    assert f"server {victim.sid} dropped out of the ensemble because of its own pause" in departures

    logged = victim.log().removeprefix(logged)
    assert re.search("this server was paused for .* the process itself .* because of its own pause", logged, re.S)
    assert not re.search("nothing heard|lost the leader|connection to the leader", logged)

    paused = f"server {victim.sid} was paused for"
    tool(lambda done: f"Longest pause: {paused}" in done.stdout, other, "events")
    slow = ask(other, "slow")
    assert long_pauses(slow["pauses"]) == [victim.sid] and paused in slow["summary"]
    assert paused in str(ask(other, "session", hex(client.session.id))["sessions"][0]["history"])
    earlier = ask(other, "events", "--until", str(began))
    assert len(of_kind(earlier, "start")) == 3 and long_pauses(earlier["events"]) == []

    dashboard = lambda: other.http("GET", "/dashboard/api/events").json()
    shown = eventually("all members' events", lambda: not (answer := dashboard())["warnings"] and answer)
    assert all(event in shown["events"] for event in events)
    assert [event for event in of_kind(shown, "election") if event["unix_ms"] > began] == []

    began = now_ms()
    leader.pause()
    eventually("another leader", lambda: "leader" in (victim.mode(), other.mode()))
    leader.resume()
    leader.wait_log("because of its own pause")
    answer = ask(other, "events", "--since", str(began))
    assert long_pauses(answer["events"]) == [leader.sid] and of_kind(answer, "election")
    assert "gave up leadership" not in str([event for event in answer["events"] if event["server"] == leader.sid])

    eventually("the event of the old leader", lambda: f"server {leader.sid} dropped out" in str(dashboard()))
    calls.superuser(other.port).do("setACL", calls.set_acl("/", calls.acl((calls.READ, "world", "anyone"))))
    assert {event["server"] for event in dashboard()["events"]} == {other.sid}
    tool(lambda done: "all permissions on the root" in done.stderr and not done.stdout, other, "events")


@pytest.mark.extended
def test_follower_that_freezes_with_a_backlog_does_not_blame_its_disk(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=SETTINGS, start=False)
    victim = ensemble[1]
    victim.set_disk_faults()
    leader = ensemble.start().leader()
    victim.set_disk_faults(slow_ms=HOUR_MS)
    # The victim applies the new session, which only the other members have logged.
    victim.connect(HOUR_MS)
    victim.pause()
    leader.wait_log(f"closing the connection to server {victim.sid}")
    victim.resume()
    reasons = "because of its own pause|lost the leader.*"
    reason = eventually(f"{victim} to leave", lambda: re.search(reasons, victim.log()))
    assert reason[0] == "because of its own pause"
    victim.set_disk_faults()
    ensemble.wait_serving()


def test_write_that_a_freeze_delays_is_not_blamed_on_the_disk(start_server, ask):
    server = start_server(SETTINGS, "ferrokeeper", start=False)
    server.set_disk_faults()
    client = server.start().connect(HOUR_MS)
    began = time.monotonic()
    server.set_disk_faults(slow_ms=HOUR_MS)
    xid = client.send(CREATE, create_body("/delayed", b"", 0))
    server.wait_log_stalled()
    server.pause()
    # The freeze must be the larger part of the wait.
    time.sleep(1 + 2 * (time.monotonic() - began))
    server.set_disk_faults()
    server.resume()
    client.receive(xid)
    assert [one["cause"] for one in ask(server, "slow")["requests"] if one["path"] == "/delayed"] == ["pause"]
    events = ask(server, "events")
    longest_ms = lambda kind: max((event["length_ms"] for event in of_kind(events, kind)), default=0)
    assert longest_ms("pause") > longest_ms("disk_stall")
