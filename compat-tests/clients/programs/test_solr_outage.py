"""Measures how soon two Solr nodes recover from an outage that outlasts their sessions. Run with `-n0 -s`.

The nodes have the thread stack size of Solr's start script. Their election recurses while the znodes of the old sessions
exist, so it matters how long a restarted server keeps those. OUTAGE_TRIALS sets the number of trials (default 3).
"""

import os
import time

import pytest

from clients.programs.products import Solr
from harness.waiting import eventually

pytestmark = [pytest.mark.release, pytest.mark.java]

TRIALS = int(os.environ.get("OUTAGE_TRIALS", "3"))
SESSION_S, OUTAGE_S, GIVE_UP_S = 15, 25, 150


def has_recovered(solr):
    """Needs both the leader of the existing shard and the overseer."""
    try:
        solr.request("kept/update/json/docs", b'{"id": "1"}', commit="true")
        solr.job("after")
    except (AssertionError, OSError):
        return False
    return True


@pytest.mark.parametrize("kind", ["ferrokeeper", "java"])
@pytest.mark.parametrize("trial", range(TRIALS))
def test_recovery_time(sandbox, start_ensemble, kind, trial):
    [server] = start_ensemble([kind], settings={"tickTime": 2000})
    nodes = [Solr(sandbox, server.connect_string, SESSION_S * 1000, ["-Xss256k"]) for _ in range(2)]
    for solr in nodes:
        solr.finish_job()
    nodes[0].create_collection("kept", replicationFactor=2)

    server.kill()
    time.sleep(OUTAGE_S)
    server.start()
    began = time.monotonic()
    try:
        eventually("Solr to recover", lambda: all(map(has_recovered, nodes)), GIVE_UP_S, interval=1)
        result = f"{time.monotonic() - began:.0f} s"
    except AssertionError:
        result = f"not within {GIVE_UP_S} s"
    overflows = sum("StackOverflowError" in solr.log() for solr in nodes)
    print(f"{kind:12} {result}; the stack overflowed in {overflows} of 2 nodes")
