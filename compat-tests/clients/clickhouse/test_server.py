"""ClickHouse's server: two replicas through leader kills and a migration, and the advice of the handbook's page."""

import re
from xml.etree import ElementTree

import pytest

from clients.clickhouse.bucket import Bucket
from clients.clickhouse.engines import QueryError
from clients.clickhouse.servers import ClickHouseServer, nodes, start_replicas
from clients.clickhouse.workload import REPLICATED_DATABASE, VIEW, Workload
from harness.authority import Authority
from harness.project import ROOT
from harness.relay import Relay
from harness.server import ferrokeeper
from harness.session import multi_body
from harness.waiting import eventually
from harness.wire import CREATE, MULTI, create_body

pytestmark = pytest.mark.extended

THREE = ["ferrokeeper"] * 3
# A replica that loses its member abandons its session, whose ephemeral znodes block some work until the session expires.
SHORT_SESSIONS = {"session_timeout_ms": 10_000}
# The handbook's advice for refreshable views: see `test_interrupted_replace_blocks_ddl_until_its_table_is_removed`.
PROMPT_DROPS = {"database_atomic_delay_before_drop_table_sec": 0}


def handbook_settings():
    """The section <zookeeper> that the handbook recommends, without the addresses."""
    block = re.search(r"```xml\n(.*?)```", (ROOT / "src/handbook/clickhouse.md").read_text(), re.DOTALL)[1]
    return {each.tag: each.text for each in ElementTree.fromstring(block).find("zookeeper") if each.tag != "node"}


def start_with_tls(sandbox, settings):
    """An ensemble, and replicas that verify its certificate."""
    authority = Authority(sandbox)
    ensemble = sandbox.ensemble(THREE, settings=authority.unified_port_settings(authority.issue("zk", "IP:127.0.0.1")))
    config = {"openSSL": {"client": {"caConfig": authority.certificate, "verificationMode": "strict"}}}
    secure = [node | {"secure": 1} for node in nodes(ensemble.connect_string)]
    return ensemble, start_replicas(sandbox, ensemble.connect_string, config | PROMPT_DROPS, node=secure, **settings)


def start_plain(sandbox, settings):
    ensemble = sandbox.ensemble(THREE)
    return ensemble, start_replicas(sandbox, ensemble.connect_string, PROMPT_DROPS, **settings)


@pytest.mark.slow
@pytest.mark.parametrize("start", [pytest.param(start_plain, marks=pytest.mark.row("clickhouse")), start_with_tls])
def test_replicas_work_through_leader_kills(sandbox, start):
    """Each time one replica loses its own member. The other replica keeps its session."""
    ensemble, replicas = start(sandbox, handbook_settings() | SHORT_SESSIONS)
    workload = Workload(sandbox, replicas)
    replicas[0].query(VIEW)
    for at_leader, at_follower in (replicas, reversed(replicas)):
        leader = ensemble.leader()
        at_leader.move_to(leader)
        at_follower.move_to(ensemble.followers()[0])
        workload.wait_progress()
        session = at_follower.session()
        leader.kill()
        workload.wait_progress()
        workload.wait_refresh()
        assert at_follower.session() == session
        leader.start()
    workload.stop_and_check()


class LossyRelay(Relay):
    """Loses a connection's responses from the first request on that contains `trigger`."""

    trigger = None
    is_losing = False

    def tap(self, chunks, is_request):
        previous = b""
        for chunk in chunks:
            if is_request and (trigger := self.trigger) and trigger in previous[1 - len(trigger) :] + chunk:
                self.trigger, self.is_losing = None, True
            if is_request or not self.is_losing:
                yield chunk
            previous = chunk

    def disconnect(self):
        super().disconnect()
        self.is_losing = False


@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_interrupted_replace_blocks_ddl_until_its_table_is_removed(sandbox, start_server, kind):
    """A flaw of ClickHouse, which each refresh of a view risks.

    A replica that loses its connection in CREATE OR REPLACE drops the new table, and keeps the files for eight minutes.
    Its DDL worker needs the same directory to catch up.
    """
    server = start_server(kind=kind)
    relay = LossyRelay(sandbox, server.port)
    initiator = ClickHouseServer(sandbox, server.connect_string).start()
    victim = ClickHouseServer(sandbox, f"127.0.0.1:{relay.port}").start()
    for replica in (initiator, victim):
        replica.query(REPLICATED_DATABASE)
    victim.query("create table r.wide (n UInt32) engine = ReplicatedMergeTree order by n")

    def interrupt_replace(table):
        """The initiator returns once the victim has committed, in a transaction that also sets the victim's digest."""
        relay.trigger = b"/digest"
        initiator.query(f"create or replace table {table} (n UInt32) engine = ReplicatedMergeTree order by n")
        assert relay.is_losing
        relay.disconnect()

    interrupt_replace("r.first")
    [[uuid]] = victim.retry("select uuid from system.dropped_tables", until=bool)
    failure = re.compile(f"Error on initialization of r: .*{uuid}/ already exists")
    eventually("the DDL worker to fail repeatedly", lambda: len(failure.findall(victim.log())) > 1, interval=0.2)
    with pytest.raises(QueryError, match="TIMEOUT_EXCEEDED"):
        initiator.query("alter table r.wide add column blocked UInt8", distributed_ddl_task_timeout=1)

    victim.kill()
    victim.config |= PROMPT_DROPS
    victim.start().retry("alter table r.wide add column if not exists recovered UInt8")
    # An ALTER sets the digest later, in the background.
    victim.query("system sync replica r.wide")
    interrupt_replace("r.second")
    victim.retry("select n from r.second")
    initiator.query("alter table r.wide add column passes UInt8")


@pytest.mark.java
@pytest.mark.slow
@pytest.mark.row("clickhouse")
def test_replicas_work_through_a_switch_from_java_and_back(sandbox, start_ensemble):
    ensemble = start_ensemble(["java"] * 3)
    replicas = start_replicas(sandbox, ensemble.connect_string, **SHORT_SESSIONS)
    workload = Workload(sandbox, replicas)

    def switch_to(kind):
        for member in (*ensemble.followers(), ensemble.leader()):
            member.stop()
            member.replace(kind, keep_data=True)
            member.spawn()
            ensemble.wait_serving()
            workload.wait_progress()

    def set_xid_64(value):
        for replica in replicas:
            replica.reconnect(use_xid_64=value)

    with pytest.raises(QueryError, match="multi-read"):
        replicas[0].query(VIEW)
    switch_to("ferrokeeper")
    set_xid_64("true")
    replicas[0].retry(VIEW)
    workload.wait_refresh()
    replicas[0].query("drop table r.total")
    set_xid_64("false")
    switch_to("java")
    workload.stop_and_check()


@pytest.mark.row("clickhouse")
def test_successor_of_a_large_queue_loads_all_files(sandbox, start_server, describe_row):
    """The dropped queue has more znodes than one recursive removal may delete."""
    server = start_server()
    clickhouse = ClickHouseServer(sandbox, server.connect_string).start()
    describe_row(clickhouse.release())
    bucket = Bucket(sandbox, count=3)

    def load_all():
        clickhouse.query(f"create table queue (n UInt32) engine = {bucket.queue_engine}")
        clickhouse.query("create materialized view files engine = Memory as select n from queue")
        bucket.wait_processed(clickhouse)
        assert clickhouse.query("select n from files order by n") == [[0], [1], [2]]

    load_all()
    session = server.session()
    for batch in range(101):
        paths = (f"/queue/processed/{batch}-{n}" for n in range(100))
        session.write(MULTI, multi_body((CREATE, create_body(path, b"", 0)) for path in paths))
    assert len(session.children("/queue/processed")) == 10_103
    clickhouse.query("drop table files sync")
    clickhouse.query("drop table queue sync")
    assert not server.session().exists("/queue")
    load_all()


@pytest.mark.row("clickhouse")
def test_replicas_restore_their_znodes_in_another_ensemble(sandbox, start_ensemble):
    """The handbook's way in from Keeper. The old ensemble stands in for Keeper."""
    old, new = start_ensemble(THREE), start_ensemble(THREE)
    one, other = replicas = start_replicas(sandbox, old.connect_string)
    tables = ("default.t", "r.t")

    def insert_and_check(numbers):
        """The merge makes a part that would hide new rows, if their block numbers were not new."""
        for table in tables:
            for n in numbers:
                replicas[n % 2].query(f"insert into {table} (n) values ({n})")
            for replica in replicas:
                replica.query(f"system sync replica {table}")
                assert replica.query(f"select n from {table} order by n") == [[n] for n in range(numbers.stop)]
            one.query(f"optimize table {table} final", alter_sync=2)

    def add_column(name):
        for table in tables:
            other.query(f"alter table {table} add column {name} UInt8", alter_sync=2)
            one.retry(f"select {name} from {table}")

    for replica in replicas:
        replica.query(REPLICATED_DATABASE)
    for name in ("t on cluster c", "r.t"):
        one.query(f"create table {name} (n UInt32) engine = ReplicatedMergeTree order by n")
    add_column("before")
    insert_and_check(range(4))
    for replica in replicas:
        replica.kill()
    old.kill()
    for replica in replicas:
        replica.config["zookeeper"] = {"node": nodes(new.connect_string), **handbook_settings()}
        replica.start()
    with pytest.raises(QueryError, match="TABLE_IS_READ_ONLY"):
        one.query("insert into t (n) values (4)", insert_keeper_max_retries=0)
    for replica in replicas:
        replica.query("system restore database replica r")
        for table in tables:
            replica.query(f"system restore replica {table}")
        replica.wait_writable()
    insert_and_check(range(4, 8))
    add_column("later")


@pytest.mark.row("clickhouse")
def test_password_protects_nothing_and_identity_does(sandbox, start_server):
    server = start_server(kind="ferrokeeper")
    owner = ClickHouseServer(sandbox, server.connect_string, **handbook_settings()).start()
    owner.query("create table t (n UInt32) engine = ReplicatedMergeTree('/t', 'one') order by n")
    assert owner.query("select name from system.zookeeper where path = '/t'")
    # The tools mark their sessions with a password.
    ferrokeeper("session", "--server", server.connect_string)
    assert "<password>" not in server.log()
    for number in range(2):
        stranger = ClickHouseServer(sandbox, server.connect_string, password="hunter2", sessions_path=f"/s{number}")
        assert stranger.start().query("select name from system.zookeeper where path = '/zookeeper'")
        with pytest.raises(QueryError, match="Not authenticated"):
            stranger.query("select name from system.zookeeper where path = '/t'", insert_keeper_max_retries=0)
    assert server.log().count("<password>") == 1
    assert "hunter2" not in server.log()
