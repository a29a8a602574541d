"""A leader that is cut off, and does not know yet that the others have elected a new one."""

import select

import pytest

from harness.relay import MemberRelays
from harness.session import SYNC, set_body
from harness.waiting import PATIENCE
from harness.wire import GET, SET, Lost, text

HOUR_MS = 3_600_000
# No timeout and no lease ends during the test, so only the handling of `sync` can prevent a stale read.
SETTINGS = {"syncLimit": 10_000, "election.failureTimeoutMs": HOUR_MS, "maxSessionTimeout": HOUR_MS}


def client_of_deposed_leader(sandbox, start_ensemble, kind):
    """The ensemble has "new" in /key, and this client's server has "old"."""
    ensemble = start_ensemble([kind] * 3, settings=SETTINGS, start=False)
    leader, others = ensemble[3], [ensemble[1], ensemble[2]]
    relays = MemberRelays(sandbox, ensemble, leader)
    ensemble.start()
    client = leader.connect(HOUR_MS)
    client.create("/key", b"old")

    relays.cut()
    for member in others:
        member.kill()
    for member in others:
        member.spawn()
    ensemble.wait_serving(*others)
    writer = others[0].session()
    writer.read_timeout_s = PATIENCE
    assert writer.write(SET, set_body("/key", b"new", -1))[0] == 0
    assert client.read("/key")[0] == b"old"
    return client, relays


def test_read_after_sync_is_never_stale(sandbox, start_ensemble):
    client, relays = client_of_deposed_leader(sandbox, start_ensemble, "ferrokeeper")
    sync, get = client.send(SYNC, text("/")), client.send(GET, text("/key") + b"\0")
    # Time for a wrong response. No length of this wait fails a correct server.
    assert select.select([client.socket], [], [], 1)[0] == []

    relays.heal()
    try:
        client.receive(sync)
        _, response = client.receive(get)
    except Lost:
        return
    assert response.blob() == b"new"


@pytest.mark.java
@pytest.mark.release
def test_java_responds_to_sync_from_stale_data(sandbox, start_ensemble):
    """The handbook names this difference."""
    client, _ = client_of_deposed_leader(sandbox, start_ensemble, "java")
    assert client.call(SYNC, text("/"))[0] == 0
    assert client.read("/key")[0] == b"old"
