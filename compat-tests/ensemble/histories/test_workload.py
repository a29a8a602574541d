"""The workload's own checks do not disturb what they check."""

from ensemble.workload import FinalReader
from harness.session import EPHEMERAL, Session
from harness.waiting import eventually

TIMEOUT_MS = 10_000


def test_sessions_outlive_a_long_final_check(sandbox):
    server = sandbox.server(kind="ferrokeeper")
    addresses = lambda: [server.address]
    stopped, abandoned = Session(addresses, TIMEOUT_MS), Session(addresses, TIMEOUT_MS)
    stopped.create("/stopped", flags=EPHEMERAL)
    abandoned.create("/abandoned", flags=EPHEMERAL)
    reader = FinalReader(addresses, [stopped])
    eventually("the abandoned session to expire", lambda: not reader.exists("/abandoned"), interval=0.2)
    assert reader.exists("/stopped")
