"""Kafka, Solr, HBase and ClickHouse keep working on one ensemble while it migrates from Java to Ferrokeeper and back."""

import itertools
import re
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from clients.clickhouse.engines import Engine
from clients.clickhouse.request_log import RecordingRelay
from clients.programs.products import (
    HBASE_VERSION,
    JOB_PATIENCE,
    KAFKA_VERSION,
    SOLR_VERSION,
    ClickHouse,
    HBase,
    Kafka,
    KeeperMap,
    Solr,
)
from harness import jaas
from harness.java import TEST_JVM
from harness.server import SUPER_PASSWORD
from harness.session import GET_ACL, Session
from harness.waiting import eventually
from harness.wire import MULTI, text

READ, ALL = 1, 31


class Workload:
    """Runs rounds in the background. In a round all products do one job, concurrently."""

    def __init__(self, sandbox, products):
        self.products = products
        self.rounds, self.failure = 0, None
        self.stopping = threading.Event()
        sandbox.on_close(self.stopping.set)

    def start(self):
        self.stopping.clear()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        try:
            with ThreadPoolExecutor(len(self.products)) as pool:
                while not self.stopping.is_set():
                    list(pool.map(lambda product: product.finish_job(), self.products))
                    self.rounds += 1
        except Exception as error:
            self.failure = error

    def stop(self):
        self.stopping.set()
        self.thread.join()
        if self.failure:
            raise self.failure

    def wait_round(self):
        """Waits for a whole round that begins after now."""
        wanted = self.rounds + 2
        eventually("a round of jobs", lambda: self.failure or self.rounds >= wanted, 3 * JOB_PATIENCE)
        if self.failure:
            raise self.failure


class Migration:
    def __init__(self, sandbox):
        accounts = jaas.digest(**{f"user_{Kafka.USER}": Kafka.PASSWORD})
        self.ensemble = sandbox.ensemble(
            ["java", "ferrokeeper", "ferrokeeper"],
            settings={"authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"},
            flags=[jaas.flag(sandbox.path, Server=accounts)],
            # ZooKeeper 3.9.6 and later refuse DIGEST-MD5 without this option. Ferrokeeper must not need it.
            jvm=[*TEST_JVM, "-Dzookeeper.fips-mode=false"],
        )
        self.products = {
            cls: cls(sandbox, self.ensemble.connect_string) for cls in (Kafka, Solr, HBase, ClickHouse, KeeperMap)
        }
        # One more engine, which the relay sends from member to member.
        self.relay = RecordingRelay(sandbox, self.ensemble[1].port)
        self.engine = Engine(sandbox, self.relay.port)
        self.engine.create_table("probe")
        self.keys = itertools.count()
        self.original_owners = None
        self.workload = Workload(sandbox, list(self.products.values()))
        self.workload.start()

    def session(self):
        return Session(lambda: [member.address for member in self.ensemble.running()], auth=SUPER_PASSWORD)

    def replace(self, member, kind):
        member.stop()
        self.workload.wait_round()
        member.replace(kind)
        member.spawn()
        self.ensemble.wait_serving()
        self.workload.wait_round()

    def offers_extensions(self, member):
        """Whether the member advertises ClickHouse Keeper's extensions. The engine must use them exactly then."""
        self.relay.switch_to(member.port)

        def insert():
            key = f"key{next(self.keys)}"
            return self.engine.succeeds(f"insert into d.probe values ('{key}', 1)") and key

        key = eventually(lambda: f"the engine to reconnect: {self.engine.last_error}", insert)
        assert self.engine.query(f"select v from d.probe where k in ('{key}', 'none')") == [[1]]
        assert self.relay.errors == []
        advertised = "enabled" in self.engine.feature_flags().values()
        # ClickHouse sends higher opcodes only to a server with the extensions.
        assert (self.relay.highest_opcode() > MULTI) == advertised, f"{member}: {self.relay.requests}"
        return advertised

    def wait_extensions(self, offered):
        for member in self.ensemble:
            what = f"{member} to turn the extensions {'on' if offered else 'off'}"
            eventually(what, lambda: self.offers_extensions(member) == offered)

    def ephemeral_owners(self):
        """The sessions of Kafka's broker, HBase's master and Solr's node."""
        session = self.session()
        session.sync()
        paths = [
            "/brokers/ids/0",
            "/hbase/master",
            *(f"/live_nodes/{name}" for name in session.children("/live_nodes")),
        ]
        owners = {path: session.exists(path).owner for path in paths}
        session.close()
        return owners

    # -- steps --

    def java_leads(self):
        self.workload.wait_round()
        self.original_owners = self.ephemeral_owners()
        self.wait_extensions(False)

    def ferrokeeper_replaces_the_leader(self):
        self.replace(self.ensemble.leader(), "ferrokeeper")
        self.wait_extensions(True)

    def kafka_has_sasl_acls(self):
        """With a topic that was created under Java's leadership, and one from when all members were Ferrokeeper."""
        owner = (ALL, "sasl", Kafka.USER)
        newest = self.products[Kafka].jobs_done - 1
        readable = ["/controller", "/brokers/ids/0", "/brokers/topics/work0", f"/brokers/topics/work{newest}"]
        expected = {path: {owner, (READ, "world", "anyone")} for path in readable} | {"/config/users": {owner}}
        session = self.session()
        session.sync()
        assert {path: acl(session, path) for path in expected} == expected
        session.close()

    def oversized_request_of_clickhouse_gets_an_error(self):
        self.workload.stop()
        assert re.search("Bad ?[Aa]rguments", self.products[KeeperMap].send_oversized())
        self.workload.start()
        self.workload.wait_round()

    def java_replaces_a_member(self):
        self.replace(self.ensemble[3], "java")
        self.wait_extensions(False)

    def java_leads_again(self):
        """ClickHouse has sessions to which the extensions were advertised, and the leader does not support them."""
        # The Java member has the highest id, but loses the election if another member has a higher zxid.
        while (leader := self.ensemble.leader()).kind == "ferrokeeper":
            leader.stop()
            self.ensemble.leader()
            leader.spawn()
            self.ensemble.wait_serving()
        self.workload.wait_round()
        self.wait_extensions(False)

    def solr_reports_a_healthy_ensemble(self):
        status = self.products[Solr].request("admin/zookeeper/status")["zkStatus"]
        assert (status["status"], status["ensembleSize"]) == ("green", 3), status

    def no_session_was_lost(self):
        self.workload.stop()
        assert self.ephemeral_owners() == self.original_owners


def acl(session, path):
    error, reply = session.read(GET_ACL, text(path))
    assert error == 0, path
    return {(reply.take(">i"), reply.text(), reply.text()) for _ in range(reply.take(">i"))}


@pytest.mark.java
@pytest.mark.release
@pytest.mark.row("products")
@pytest.mark.slow
@pytest.mark.timeout(1800)  # The first run downloads the products.
def test_migration_under_load(sandbox, subtests, describe_row):
    migration = Migration(sandbox)
    for step in (
        migration.java_leads,
        migration.ferrokeeper_replaces_the_leader,
        migration.kafka_has_sasl_acls,
        migration.oversized_request_of_clickhouse_gets_an_error,
        migration.java_replaces_a_member,
        migration.java_leads_again,
        migration.solr_reports_a_healthy_ensemble,
        migration.no_session_was_lost,
    ):
        with subtests.test(step.__name__):
            step()
            continue
        break  # The later steps build on the one that failed.
    clickhouse = migration.products[ClickHouse].server.release()
    describe_row(", ".join([KAFKA_VERSION, SOLR_VERSION, HBASE_VERSION.partition("-")[0], clickhouse]))
