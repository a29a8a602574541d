"""ClickHouse's engine with and without ClickHouse Keeper's extensions: KeeperMap, and the options of its client."""

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from clients.clickhouse.engines import Engine, QueryError
from clients.clickhouse.request_log import MULTI_READ, RecordingRelay
from clients.clickhouse.servers import ClickHouseServer
from harness.project import FERROKEEPER
from harness.server import ferrokeeper
from harness.session import SYNC
from harness.waiting import eventually
from harness.wire import MULTI, Lost, text

pytestmark = pytest.mark.extended

CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE, LIST_RECURSIVE = 502, 503, 507
WITHOUT_EXTENSIONS = {"clickhouse.extensions": "false"}
THREE = ["ferrokeeper"] * 3
# ZooKeeper's default tick, so that a busy engine costs the ensemble no election.
LONG_TICKS = {"tickTime": 3000, "initLimit": 10, "syncLimit": 5}


@pytest.fixture
def server(start_server):
    return start_server(kind="ferrokeeper")


def sync(member):
    """Waits until the member has applied what was written through the others."""
    connection = member.wait_serving().connect()
    assert connection.call(SYNC, text("/"))[0] == 0
    connection.close()


def test_keeper_map_uses_the_advertised_extensions(sandbox, server):
    relay = RecordingRelay(sandbox, server.port)
    engine = Engine(sandbox, relay.port)
    engine.create_table("t")
    flags = engine.feature_flags()
    assert {flag for flag, state in flags.items() if state == "enabled"} >= {
        "FILTERED_LIST",
        "MULTI_READ",
        "CREATE_IF_NOT_EXISTS",
        "LIST_WITH_STAT_AND_DATA",
        "CHECK_STAT",
        "CREATE_CONTAINER",
    }
    assert {flag for flag, state in flags.items() if state == "disabled"} == {
        "REMOVE_RECURSIVE",
        "CREATE_TTL",
        "MAX_REQUEST_SIZE",
        "LIST_WITH_OPTIONS",
        "PIPELINED_REQUESTS",
    }

    engine.query("insert into d.t values ('a', 1), ('b', 2), ('c', 3)")
    assert engine.query("select * from d.t where k in ('a', 'b', 'none') order by k") == [["a", 1], ["b", 2]]
    engine.query("alter table d.t update v = v + 10 where k != 'a'")
    engine.query("delete from d.t where k = 'b'")
    assert engine.query("select * from d.t order by k") == [["a", 1], ["c", 13]]
    with pytest.raises(QueryError, match="exist"):
        engine.query("insert into d.t values ('a', 5)")
    assert [engine.query("select generateSerialID('s')") for _ in range(2)] == [[[0]], [[1]]]
    engine.query("truncate table d.t")
    assert engine.query("select count() from d.t") == [[0]]
    engine.query("drop table d.t sync")

    assert relay.requests[MULTI_READ]
    assert relay.requests[MULTI, CREATE_IF_NOT_EXISTS]
    assert relay.errors == []


def current_engine(sandbox, server):
    return Engine(sandbox, server.port)


def older_server(sandbox, server):
    """ClickHouse 25.8, with the database and the settings of an `Engine`."""
    clickhouse = ClickHouseServer(sandbox, server.connect_string)
    clickhouse.config["keeper_map_path_prefix"] = "/keeper_map"
    clickhouse.config["profiles"]["default"]["keeper_map_strict_mode"] = 1
    clickhouse.start().query("create database d")
    return clickhouse


@pytest.mark.parametrize("start", [current_engine, older_server])
def test_table_with_more_rows_than_a_block(sandbox, server, start):
    """The engine reads a block of 65,409 rows with one multiRead, which exceeds jute.maxbuffer."""
    engine = start(sandbox, server)
    engine.query("create table d.t (k String, v UInt64) engine=KeeperMap('/t') primary key k")
    for first in range(0, 70_000, 5000):
        engine.query(f"insert into d.t select toString(number + {first}), 1 from numbers(5000)")
    engine.query("alter table d.t update v = 2 where k like '1234%'")
    assert engine.query("select sum(v) from d.t") == [[70_011]]


@pytest.mark.parametrize("compression", ["false", "true"])
def test_64_bit_xids(sandbox, start_ensemble, compression):
    """At a follower, with a multiRead beyond jute.maxbuffer. An engine that is refused compression goes on without."""
    follower = start_ensemble(THREE, settings=LONG_TICKS).followers()[0]
    timeouts = {"session_timeout_ms": 60_000, "operation_timeout_ms": 60_000}
    engine = Engine(sandbox, follower.port, use_xid_64="true", use_compression=compression, **timeouts)
    engine.create_table("t")
    for first in range(0, 3000, 1000):
        engine.query(f"insert into d.t select leftPad(toString(number + {first}), 300), 1 from numbers(1000)")
    engine.query("insert into d.t values (repeat('k', 100), 7)")
    assert engine.query("select sum(v) from d.t") == [[3007]]
    engine.query("drop table d.t sync")
    # The server notices the request for compression only in a handshake for 64-bit xids.
    assert ("Switch off use_compression" in follower.log()) == (compression == "true")
    assert engine.log().count("Connected to ZooKeeper") == 1


def test_engine_goes_on_without_compression(sandbox, server):
    engine = Engine(sandbox, server.port, use_compression="true")
    engine.create_table("t")
    assert engine.query("select count() from d.t") == [[0]]


def test_log_names_the_setting_for_opentelemetry(sandbox, server):
    setting = "pass_opentelemetry_tracing_context"
    with pytest.raises(QueryError, match="handshake"):
        Engine(sandbox, server.port, use_xid_64="true", **{setting: "true"}).create_table("t")
    assert f"Switch off {setting}" in server.log()
    assert "wrong password" not in server.log()
    Engine(sandbox, server.port, use_xid_64="true", **{setting: "false"}).create_table("t")


def test_multi_read_beyond_its_limit_fails_until_the_named_setting_is_raised(sandbox, start_server):
    server = start_server({"multiRead.maxOps": 1}, "ferrokeeper")
    engine = Engine(sandbox, server.port)
    engine.create_table("t")
    engine.query("insert into d.t select toString(number), 1 from numbers(101)")
    engine.query("set max_threads = 1")  # Each thread would read its share of the rows.
    with pytest.raises(QueryError, match="Bad arguments"):
        engine.query("select sum(v) from d.t")
    assert "Raise multiRead.maxOps" in server.log()
    server.stop()
    server.settings["multiRead.maxOps"] = 2
    server.configure()
    server.start()
    assert engine.query("select sum(v) from d.t") == [[101]]


def test_concurrent_updates_of_one_row(sandbox, server):
    one, other = engines = [Engine(sandbox, server.port) for _ in range(2)]
    for engine in engines:
        engine.create_table("t")
    one.query("insert into d.t values ('n', 0)")

    def increment(engine):
        """In strict mode an update fails if the row has changed meanwhile."""
        return sum(engine.succeeds("alter table d.t update v = v + 1 where k = 'n'") for _ in range(50))

    pool = ThreadPoolExecutor()
    increments = sum(pool.map(increment, engines))
    pool.shutdown()
    assert increments > 0
    for engine in engines:
        assert engine.query("select v from d.t") == [[increments]]
    one.query("drop table d.t sync")
    assert other.query("select count() from d.t") == [[1]]
    other.query("drop table d.t sync")


def test_acknowledged_rows_survive_crashes(sandbox, server):
    engine = Engine(sandbox, server.port)
    engine.create_table("t")
    keys = [f"{i:02}" for i in range(100)]
    for i, key in enumerate(keys):
        if i % 20 == 10:
            server.kill()
            server.spawn()
        # The row exists already if only the response to an earlier attempt was lost.
        eventually(
            lambda: f"an insert: {engine.last_error}",
            lambda: engine.succeeds(f"insert into d.t values ('{key}', {i})") or "exist" in str(engine.last_error),
        )
    assert engine.query("select k from d.t order by k") == [[key] for key in keys]


def test_ensemble_advertises_extensions_and_fails_over(sandbox, start_ensemble):
    ensemble = start_ensemble(THREE, settings=LONG_TICKS | {"extendedTypesEnabled": None})
    followers = ensemble.followers()
    one, other = engines = [Engine(sandbox, follower.port) for follower in followers]
    for engine in engines:
        engine.create_table("t")
        assert engine.feature_flags()["MULTI_READ"] == "enabled"
    one.query("insert into d.t values ('a', 1), ('b', 2)")
    sync(followers[1])
    assert other.query("select count() from d.t where k in ('a', 'b', 'c')") == [[2]]

    ensemble.leader().kill()
    eventually(
        lambda: f"an update: {other.last_error}",
        lambda: other.succeeds("alter table d.t update v = v + 1 where k = 'a'"),
    )
    other.query("delete from d.t where k = 'b'")
    sync(followers[0])
    assert one.query("select k from d.t") == [["a"]]


def test_ttl_is_advertised_only_while_all_members_support_it(sandbox, start_ensemble):
    def feature_flags(member):
        try:
            connection = member.connect()
            znode = connection.read("/keeper/feature_flags")
            connection.close()
        except Lost:
            return None
        return znode and znode[0].hex()

    ensemble = start_ensemble(THREE, settings=LONG_TICKS | {"extendedTypesEnabled": "true"})
    changed = ensemble.followers()[0]
    for enabled, expected in (("false", "f7f4"), ("true", "f7fc")):
        changed.kill()
        changed.settings["extendedTypesEnabled"] = enabled
        changed.configure()
        changed.spawn()
        eventually(
            lambda: f"the flags {expected}, not {[feature_flags(member) for member in ensemble]}",
            lambda: all(feature_flags(member) == expected for member in ensemble),
        )
    engine = Engine(sandbox, changed.port)
    engine.create_table("t")
    assert engine.feature_flags()["CREATE_TTL"] == "enabled"


def test_replicated_tables_create_and_remove_their_znodes(sandbox, server):
    """The tables stay read-only, because the library has no interserver port."""
    relay = RecordingRelay(sandbox, server.port)
    engines = [Engine(sandbox, relay.port) for _ in range(2)]
    for engine in engines:
        engine.query("create table d.r (n UInt64) engine=ReplicatedMergeTree('/tables/r', '{replica}') order by n")
    for engine in engines:
        engine.query("drop table d.r sync")
    assert relay.errors == []
    assert ferrokeeper("cli", "-server", server.connect_string, "--quiet", "ls", "/tables").strip() == "[]"


def test_keeper_map_without_extensions(sandbox, start_server):
    relay = RecordingRelay(sandbox, start_server(WITHOUT_EXTENSIONS, "ferrokeeper").port)
    engine = Engine(sandbox, relay.port)
    engine.create_table("t")
    assert "enabled" not in engine.feature_flags().values()
    engine.query("insert into d.t values ('a', 1), ('b', 2)")
    assert engine.query("select count() from d.t") == [[2]]
    engine.query("drop table d.t sync")
    assert 0 < relay.highest_opcode() < MULTI_READ
    assert relay.errors == []


@pytest.mark.parametrize("extensions", [True, False])
def test_cli_uses_recursive_requests_if_available(sandbox, start_server, extensions):
    relay = RecordingRelay(
        sandbox, start_server({"clickhouse.extensions": str(extensions).lower()}, "ferrokeeper").port
    )
    commands = "create /a\ncreate /a/b\ncreate /a/b/c\nls -R /a\ndeleteall /a\nls /\n"
    cli = [FERROKEEPER, "cli", "-server", f"127.0.0.1:{relay.port}", "--quiet"]
    output = sandbox.run(cli, input=commands, stderr=subprocess.STDOUT).stdout
    assert output.splitlines()[-4:] == ["/a", "/a/b", "/a/b/c", "[zookeeper]"]
    assert relay.requests[LIST_RECURSIVE] == relay.requests[REMOVE_RECURSIVE] == (1 if extensions else 0)
    assert bool(relay.requests[MULTI]) != extensions
