"""`ferrokeeper trial` finds no difference in the traffic of Kafka, Solr, HBase and ClickHouse."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from clients.programs.products import ClickHouse, HBase, Kafka, KeeperMap, Solr
from harness import jaas
from operations.trial.recording import answered, share_compared, tcpdump, trial

pytestmark = [pytest.mark.java, pytest.mark.clickhouse, pytest.mark.tcpdump, pytest.mark.release, pytest.mark.slow]


@pytest.mark.timeout(1800)  # The first run downloads the products.
def test_products_through_a_leader_kill(sandbox, start_ensemble):
    accounts = jaas.digest(**{f"user_{Kafka.USER}": Kafka.PASSWORD})
    ensemble = start_ensemble(
        ["java"] * 3,
        settings={"authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"},
        flags=[jaas.flag(sandbox.path, Server=accounts), "-Dzookeeper.fips-mode=false"],
    )
    with tcpdump(sandbox, ensemble) as capture, ThreadPoolExecutor() as pool:
        products = [cls(sandbox, ensemble.connect_string) for cls in (Kafka, Solr, HBase, ClickHouse, KeeperMap)]
        for number in range(4):
            jobs = pool.map(lambda product: product.finish_job(), products)
            if number == 2:
                ensemble.leader().kill()
            list(jobs)
    report = trial(sandbox, ensemble.leader().config, capture)
    print(report["counts"], report["deliberate"])
    assert report["differences"] == []
    assert all("clickhouse.extensions" in step for step in report["deliberate"])
    assert share_compared(answered(report["counts"]["responses"])) >= 0.99
