"""`ferrokeeper trial` finds no difference in the traffic of Kafka, Solr, HBase, ClickHouse, Curator and Kazoo.

With `-rP` the test shows the report.
"""

from concurrent.futures import ThreadPoolExecutor

import pytest

from clients.programs.products import ClickHouse, HBase, Kafka, KeeperMap, Solr
from harness import jaas
from harness.project import FERROKEEPER
from harness.waiting import eventually
from operations.trial.recipes import Curator, Kazoo
from operations.trial.recording import share_compared, tcpdump, trial

pytestmark = [pytest.mark.java, pytest.mark.tcpdump, pytest.mark.release, pytest.mark.slow]

PRODUCTS = (Kafka, Solr, HBase, ClickHouse, KeeperMap, Curator, Kazoo)
RESPONSES = 200_000
SETTINGS = {
    "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    "forceSync": "no",
    "syncLimit": 120,
    # No survivor gets a snapshot, which would leave a gap in its files.
    "commitLogCount": 100_000,
}


def restart_leader_under_load(ensemble):
    leader = ensemble.leader()
    zxid = leader.zxid()
    eventually("writes", lambda: leader.zxid() > zxid + 500, interval=0.2)
    leader.kill()
    ensemble.leader()
    leader.start()


@pytest.mark.timeout(3600)  # The first run downloads the products.
def test_products_through_leader_kills(sandbox, start_ensemble):
    accounts = jaas.digest(**{f"user_{Kafka.USER}": Kafka.PASSWORD})
    flags = [jaas.flag(sandbox.path, Server=accounts), "-Dzookeeper.fips-mode=false"]
    ensemble = start_ensemble(["java"] * 3, settings=SETTINGS, flags=flags)
    with tcpdump(sandbox, ensemble) as capture, ThreadPoolExecutor(len(PRODUCTS)) as pool:
        products = [cls(sandbox, ensemble.connect_string) for cls in PRODUCTS]
        for number in range(5):
            jobs = pool.map(lambda product: product.finish_job(), products)
            if number % 2:
                restart_leader_under_load(ensemble)
            list(jobs)
    survivor = min(ensemble, key=lambda member: member.runs)
    print(sandbox.run([FERROKEEPER, "trial", survivor.config, "--capture", capture], check=False).stdout)
    report = trial(sandbox, survivor.config, capture)
    assert report["differences"] == []
    assert all("clickhouse.extensions" in step for step in report["deliberate"])
    assert report["counts"]["responses"]["equal"] >= RESPONSES
    assert share_compared(report["counts"]["responses"]) >= 0.99
