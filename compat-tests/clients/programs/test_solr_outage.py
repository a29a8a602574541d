"""Measures how soon two Solr nodes work again after an outage that was longer than their sessions, beside each server.

They have the thread stack of Solr's start script. Their election recurses while the znodes of the old sessions exist, so it
matters how long a restarted server keeps those. Argument: the number of trials (default 3)."""

import os
import sys
import time

from cluster import Cluster, Failed, eventually
from products import WORK, Solr

SESSION_S, OUTAGE_S, NEVER_S = 15, 25, 150


def works(solr, name):
    """Both the leader of the existing shard and the overseer are needed for this."""
    try:
        solr.ask("kept/update/json/docs", b'{"id": "1"}', commit="true")
        solr.work(name)
        return True
    except (Failed, OSError):
        return False


def trial(kind, name):
    cluster = Cluster(os.path.join(WORK, name), [kind], settings={"tickTime": 2000})
    cluster.start()
    server = cluster[1]
    nodes = [Solr(f"127.0.0.1:{server.client_port}", f"{name}-solr-{n}", SESSION_S * 1000, ["-Xss256k"]) for n in (1, 2)]
    for solr in nodes:
        solr.work_once()
        assert solr.failure is None, f"{solr.failure}\n{solr.log()[-3000:]}"
    nodes[0].ask("admin/collections", action="CREATE", name="kept", numShards=1, replicationFactor=2,
                 waitForFinalState="true", **{"collection.configName": "plain"})
    server.kill()
    time.sleep(OUTAGE_S)
    server.start()
    cluster.wait_serving()
    began = time.monotonic()
    try:
        eventually("Solr works", lambda: time.sleep(1) or all(works(solr, "after") for solr in nodes), NEVER_S)
        result = f"{time.monotonic() - began:.0f} s"
    except Failed:
        result = f"not within {NEVER_S} s"
    overflows = sum("StackOverflowError" in solr.log() for solr in nodes)
    print(f"{kind:12} {result}; the stack overflowed in {overflows} of 2 nodes", flush=True)
    for solr in nodes:
        solr.process.kill()
    cluster.end()


for number in range(int(sys.argv[1]) if sys.argv[1:] else 3):
    for kind in ("ferrokeeper", "java"):
        trial(kind, f"{kind}-{number}")
