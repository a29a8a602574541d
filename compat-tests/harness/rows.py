"""The rows of the table of clients and products in compat-tests/README.md.

A test joins a row with `@pytest.mark.row(NAME)`, and reports its version through the fixture `describe_row`. A test that
repeats the same cases, such as over TLS, gets no marker.
"""

from typing import NamedTuple


class Row(NamedTuple):
    title: str
    suite: str
    # False if the tests name the kinds of their servers, and so ignore SERVER.
    runs_against_java: bool = True


ROWS = {
    "java": Row("Java client", "ours"),
    "upstream-zookeeper": Row("ZooKeeper, with its Java client", "upstream's"),
    "curator": Row("Curator", "ours"),
    "upstream-curator": Row("Curator", "upstream's"),
    "kazoo": Row("Kazoo", "upstream's"),
    "go": Row("go-zookeeper/zk", "upstream's, patched"),
    "c": Row("C client", "ours"),
    "node": Row("node-zookeeper-client", "ours"),
    "rust": Row("zookeeper-client for Rust", "ours"),
    "clickhouse": Row("ClickHouse server", "ours", runs_against_java=False),
    "products": Row("Kafka, Solr, HBase, ClickHouse", "ours: the steps of one migration", runs_against_java=False),
}
