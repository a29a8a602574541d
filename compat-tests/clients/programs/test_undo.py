"""The handbook's "Restore a subtree" under Kafka, HBase, Solr and ClickHouse: a test for each claim of its table."""

import pytest

from clients.clickhouse.servers import ClickHouseServer
from clients.programs.products import HBase, Kafka, Solr
from harness import jaas
from harness.project import FERROKEEPER
from harness.server import SUPER_DIGEST, SUPER_PASSWORD
from harness.waiting import eventually
from operations.tree.raises import COUNTER, LARGE, numbers, raise_number

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]  # The first run downloads the products.

SETTINGS = {
    "DigestAuthenticationProvider.superDigest": SUPER_DIGEST,
    "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    "maxSessionTimeout": 15_000,
}


class Subtree:
    """A product's znodes, on a server of their own."""

    def __init__(self, sandbox, top):
        self.sandbox, self.top = sandbox, top
        accounts = jaas.digest(**{f"user_{Kafka.USER}": Kafka.PASSWORD})
        self.server = sandbox.server(SETTINGS, "ferrokeeper", flags=[jaas.flag(sandbox.path, Server=accounts)])
        self.chroot = self.server.connect_string + top
        self.tool("cli", "create", top)

    def tool(self, *arguments, **options):
        env = {"FERROKEEPER_SERVER": self.server.connect_string, "FERROKEEPER_AUTH": f"digest:{SUPER_PASSWORD}"}
        return self.sandbox.run([FERROKEEPER, *arguments], env=env, **options)

    def delete(self):
        """Returns the zxid before the accident. A running product may create znodes meanwhile, which fails a delete."""
        zxid = self.server.zxid()
        eventually("the delete", lambda: self.tool("cli", "deleteall", self.top, check=False).returncode == 0)
        return zxid

    def restore(self, zxid):
        eventually("the sessions to expire", lambda: not self.tool("tree", "find", "--ephemeral").stdout, interval=1)
        dump = self.tool("tree", "dump", self.top, "--from", self.server.config, "--zxid", hex(zxid)).stdout
        return self.tool("tree", "load", "--overwrite", input=dump)


def assert_undone(subtree, product, *, is_running):
    assert product.retry(product.keep, "before") == {"before"}
    if not is_running:
        product.kill()
    zxid = subtree.delete()
    product.kill()
    subtree.restore(zxid)
    product.start()
    assert product.retry(product.keep, "after") == {"before", "after"}
    product.finish_job()


@pytest.mark.java
@pytest.mark.release
def test_kafka_keeps_its_records_and_takes_new_ones(sandbox):
    subtree = Subtree(sandbox, "/kafka")
    assert_undone(subtree, Kafka(sandbox, subtree.chroot), is_running=True)


@pytest.mark.java
@pytest.mark.release
def test_hbase_keeps_its_rows_and_takes_new_ones(sandbox):
    subtree = Subtree(sandbox, "/hbase")
    assert_undone(subtree, HBase(sandbox, subtree.server.connect_string), is_running=True)


@pytest.mark.java
@pytest.mark.release
def test_solr_keeps_its_documents_only_if_it_did_not_see_the_delete(sandbox):
    subtree = Subtree(sandbox, "/solr")
    solr = Solr(sandbox, subtree.chroot)
    assert_undone(subtree, solr, is_running=False)

    [index] = solr.directory.glob("kept_*/data/index")
    zxid = subtree.delete()
    eventually("Solr to delete its index", lambda: not index.exists())
    solr.kill()
    subtree.restore(zxid)
    solr.start()
    solr.finish_job()


class Table:
    """Two replicas of a ClickHouse table, in one server."""

    REPLICAS = ("one", "other")
    QUICK_CLEANUP = (
        "old_parts_lifetime=0, cleanup_delay_period=1, max_cleanup_delay_period=1, cleanup_delay_period_random_add=0"
    )

    def __init__(self, sandbox):
        self.subtree = Subtree(sandbox, "/clickhouse")
        self.server = ClickHouseServer(sandbox, self.subtree.server.connect_string).start()
        for replica in self.REPLICAS:
            engine = f"ReplicatedMergeTree('/clickhouse/t', '{replica}')"
            self.server.query(
                f"create table {replica} (n UInt32) engine={engine} order by n settings {self.QUICK_CLEANUP}"
            )
        self.server.query("alter table one add column added String", alter_sync=2)

    def insert(self, numbers):
        """Repeats no insert, because each attempt advances the counter."""
        self.server.retry("select table from system.replicas where is_readonly", until=lambda rows: not rows)
        for number in numbers:
            self.server.query(f"insert into one (n) values ({number})")

    def merge(self):
        """Merges all parts, and waits until the old ones are removed, as they normally are after some minutes."""
        self.server.retry("optimize table one final", alter_sync=2, optimize_throw_if_noop=1)
        self.server.retry("select name, _state from system.parts where not active", until=lambda rows: not rows)

    def rows(self):
        """The rows, which both replicas must agree on."""
        for replica in self.REPLICAS:
            self.server.retry(f"system sync replica {replica}")
        one, other = (self.server.query(f"select n from {replica} order by n") for replica in self.REPLICAS)
        assert one == other
        return [number for [number] in one]

    def restore(self, zxid):
        self.server.kill()
        load = self.subtree.restore(zxid)
        self.server.start()
        return load

    def restore_from_parts(self):
        self.server.kill()
        self.server.start()
        for replica in self.REPLICAS:
            self.server.retry(f"system restore replica {replica}")


@pytest.fixture
def table(sandbox):
    """Has the rows 0 to 7 in a merged part, which would hide a new part with one of their block numbers."""
    table = Table(sandbox)
    table.insert(range(8))
    table.merge()
    return table


def test_clickhouse_keeps_its_rows_and_takes_new_ones(table):
    table.restore(table.subtree.delete())
    table.insert([8, 9])
    assert table.rows() == list(range(10))
    table.server.query("alter table one add column later String", alter_sync=2)
    table.server.query("alter table one delete where n = 0", mutations_sync=2)
    assert table.rows() == list(range(1, 10))


def test_clickhouse_goes_on_from_counters_of_a_hundred_million(table):
    keeper = table.subtree.server
    names = ("block_numbers/all", "log", "mutations", "replicas/one/queue", "replicas/other/queue")
    paths = [f"/clickhouse/t/{name}" for name in names]
    for path in paths:
        assert raise_number(keeper.connect(), path, COUNTER, LARGE) == 0
    table.insert([8, 9])
    table.merge()
    moment = table.subtree.delete()
    table.restore(moment)
    assert all(numbers(keeper, path)[COUNTER] >= LARGE for path in paths)
    table.insert([10, 11])
    table.server.query("alter table one delete where n = 0", mutations_sync=2)
    assert table.rows() == list(range(1, 12))
    table.subtree.tool("tree", "dump", table.subtree.top, "--from", keeper.config, "--zxid", hex(moment))


def test_clickhouse_detaches_the_rows_that_are_newer_than_the_dump(table):
    too_early = table.subtree.server.zxid()
    table.insert([8, 9])
    table.subtree.delete()
    assert "ClickHouse then loses rows" in table.restore(too_early).stderr
    table.insert([10, 11, 12])
    assert table.rows() == [*range(8), 10, 11, 12]
    assert table.server.query(
        "select name from system.detached_parts where reason = 'ignored' and max_block_number = 9"
    )


def test_clickhouse_that_has_merged_since_the_dump_needs_its_own_restore(table):
    too_early = table.subtree.server.zxid()
    table.insert([8, 9])
    table.merge()
    table.subtree.delete()
    table.subtree.restore(too_early)
    table.insert([10])
    assert table.server.query("select n from one where n = 10") == [[10]]

    table.server.kill()
    table.subtree.delete()
    table.restore(too_early)
    eventually("ClickHouse to refuse its parts", lambda: "TOO_MANY_UNEXPECTED_DATA_PARTS" in table.server.log())
    assert table.server.query("select is_readonly from system.replicas") == [[1], [1]]

    table.subtree.delete()
    table.restore_from_parts()
    table.insert([11])
    assert table.rows() == list(range(12))


def test_clickhouse_discards_new_rows_after_the_load_of_an_old_dump(table):
    dump = table.subtree.tool("tree", "dump", table.subtree.top).stdout
    table.insert([8, 9])
    table.merge()
    table.subtree.delete()
    assert "ClickHouse then loses rows" in table.subtree.tool("tree", "load", "--overwrite", input=dump).stderr
    table.insert([10])
    assert table.server.query("select n from one where n = 10") == [], "acknowledged, and discarded"


def test_clickhouse_restores_its_znodes_from_its_parts(table):
    table.subtree.delete()
    table.restore_from_parts()
    table.insert([8, 9])
    assert table.rows() == list(range(10))
