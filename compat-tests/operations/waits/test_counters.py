"""What `events`, `slow` and `session` know is also a metric."""

import contextlib
import time

import pytest

from harness.waiting import eventually
from harness.wire import Lost, Refused
from operations.admin import prometheus
from operations.admin.helpers import HOUR_MS


def counter(server, name, **labels):
    [(label, value)] = labels.items()
    return prometheus.scrape(server).samples[f'ferrokeeper_{name}_total{{{label}="{value}",}}']


def wait_counted(server, name, **labels):
    return eventually(f"{name} with {labels} at {server}", lambda: counter(server, name, **labels), interval=0.1)


def wait_agreement(server, kind):
    """Waits until the server has had such an outage, and its metrics say what its events say."""

    def agree():
        events = server.http("GET", "/dashboard/api/events").json()["events"]
        lengths = [event["length_ms"] for event in events if (event["server"], event["kind"]) == (server.sid, kind)]
        counted = counter(server, "events", kind=kind), counter(server, "outage_seconds", kind=kind)
        return lengths and counted == (len(lengths), sum(lengths) / 1000)

    eventually(f"the metrics of {kind} at {server}", agree, interval=0.1)


@pytest.mark.extended
def test_frozen_leader_and_the_election_are_counted(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, admin=True, start=False)
    for member in ensemble:
        member.settings |= prometheus.settings()
        member.configure()
    for member in ensemble.start():
        member.session().sync()
    old = ensemble.leader()
    old.pause()
    time.sleep(2)  # the least length of the freeze
    new = ensemble.leader()
    old.resume()
    wait_counted(new, "events", kind="election")
    wait_agreement(new, "no_leader")
    wait_agreement(old, "pause")


def test_connections_expiries_and_slow_requests_are_counted_by_cause(start_server):
    settings = prometheus.settings() | {"tickTime": 100, "maxSessionTimeout": HOUR_MS}
    server = start_server(settings, "ferrokeeper", start=False)
    server.set_disk_faults()
    server.start()
    assert counter(server, "closed_connections", cause="closed") == 0, "four-letter commands do not count"
    server.connect(HOUR_MS).close()
    assert wait_counted(server, "closed_connections", cause="session_closed") == 1
    server.connect(HOUR_MS).drop()
    assert wait_counted(server, "closed_connections", cause="closed") == 1
    assert counter(server, "expired_sessions", cause="closed") == 0

    # A busy machine may give any single session or request another cause.
    def abandon_session():
        with contextlib.suppress(Lost, Refused):
            server.connect(500).drop()
        return counter(server, "expired_sessions", cause="closed")

    eventually("an expiry", abandon_session, interval=0.3)
    session = server.session(HOUR_MS)
    session.ensure("/a")
    server.set_disk_faults(slow_ms=400)
    eventually("a slow request", lambda: session.set("/a", b"") and counter(server, "slow_requests", cause="disk"))
