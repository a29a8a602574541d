"""A follower whose leases are old when they arrive."""

import contextlib
import queue
import threading
import time

from harness.relay import MemberRelays
from harness.waiting import eventually
from harness.wire import Lost

SHORT_TIMEOUT_MS = 4000
# The whole lease of such a session. A slow machine only adds to the delay.
DELAY_S = 1


def delayed(chunks, is_distant):
    """Reads ahead, so that the chunks keep their spacing."""
    in_flight = queue.SimpleQueue()

    def read():
        with contextlib.suppress(OSError):
            for chunk in chunks:
                in_flight.put((time.monotonic() + (DELAY_S if is_distant.is_set() else 0), chunk))
        in_flight.put(None)

    threading.Thread(target=read, daemon=True).start()
    for due, chunk in iter(in_flight.get, None):
        time.sleep(max(0, due - time.monotonic()))
        yield chunk


def test_distant_follower_serves_a_short_session_with_a_longer_timeout(sandbox, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings={"syncLimit": 1000}, start=False)
    follower, leader, is_distant = ensemble[1], ensemble[3], threading.Event()
    relay = MemberRelays(sandbox, ensemble, leader).of_learner(follower)
    relay.tap = lambda chunks, is_request: chunks if is_request else delayed(chunks, is_distant)
    ensemble.start()
    is_distant.set()
    writer = follower.connect(60_000)
    writer.create("/written")
    writer.close()

    def granted_timeout():
        # The follower learns its distance lease by lease. A client that comes too early is closed, and tries again.
        with contextlib.suppress(Lost):
            client = follower.connect(SHORT_TIMEOUT_MS)
            sandbox.on_close(client.drop)
            assert client.exists("/written")
            return client.session.timeout

    assert eventually("the follower to serve a short session", granted_timeout) > SHORT_TIMEOUT_MS
