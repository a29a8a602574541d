"""The metrics of a standalone server, in mntr and at the Prometheus endpoint."""

import json
import re
import struct

import pytest

from harness import wire
from harness.project import FERROKEEPER, ROOT
from harness.session import GET_ACL, SYNC, set_body
from harness.waiting import eventually
from operations.admin import prometheus
from operations.admin.helpers import HOUR_MS, command, get, open_session, populate
from operations.admin.prometheus import scrape

pytestmark = pytest.mark.xdist_group("admin-metrics")

CREATE_TTL, FILTERED_LIST, CREATE_IF_NOT_EXISTS, TRY_REMOVE = 21, 500, 502, 505
PERSISTENT_WITH_TTL = 5


@pytest.fixture
def server(start_server):
    return start_server(prometheus.settings() | {"metricsProvider.totalSuffix": "true"}, "ferrokeeper", admin=True)


@pytest.fixture(scope="module")
def java(module_sandbox):
    """A Java server that has served `send_requests`."""
    server = module_sandbox.server({"extendedTypesEnabled": "true"}, "java", admin=True)
    send_requests(server, wire.CREATE2, wire.DELETE, wire.CHILDREN2)
    return server


def send_requests(server, create, delete, get_children):
    """One session with requests of many types. The arguments are opcodes."""
    connection = server.connect(40_000)
    for path in ("/a", "/b"):
        connection.call(CREATE_TTL, wire.create_body(path, b"", PERSISTENT_WITH_TTL) + struct.pack(">q", HOUR_MS))
    connection.call(create, wire.create_body("/c", b"", 0))
    connection.call(delete, wire.text("/a") + struct.pack(">i", -1))
    connection.call(get_children, wire.text("/") + bytes(2))
    pipelined = [wire.GET] * 3 + [wire.EXISTS, wire.PING, GET_ACL, SYNC, wire.GET]
    for xid in [connection.send(opcode, wire.text("/b") + bytes(1)) for opcode in pipelined]:
        connection.receive(xid)
    connection.close()


@pytest.mark.java
def test_requests_are_counted_as_in_java(java, start_server):
    def counters(server):
        return {name: value for name, value in server.mntr().items() if name.startswith(("op_count_", "ttl_node_"))}

    ferrokeeper = start_server({"extendedTypesEnabled": "true"}, "ferrokeeper")
    # ClickHouse Keeper's opcodes count as the ZooKeeper operations that they extend.
    send_requests(ferrokeeper, CREATE_IF_NOT_EXISTS, TRY_REMOVE, FILTERED_LIST)
    assert counters(ferrokeeper) == counters(java)
    assert counters(java)["op_count_total"] == "15"


@pytest.mark.java
def test_every_java_metric_is_exported_with_its_type(java, server):
    populate(server)
    types, samples = scrape(server)
    # The prefixes in Java's mntr reveal the type of a metric.
    for name in command(java, "mntr"):
        if name in ("version", "server_state", "command", "error") or name.endswith("_per_namespace"):
            continue
        prefix, _, family = name.partition("_")
        if prefix == "cnt":
            assert types[family] == "summary", name
        elif prefix == "p50":
            assert {f'{family}{{quantile="{q}",}}' for q in ("0.5", "0.9", "0.99")} <= samples.keys(), name
        elif prefix not in ("avg", "min", "max", "sum", "p95", "p99", "p999") or name in types:
            assert types[name] in ("counter", "gauge"), name


def test_names_that_dashboards_use(server):
    populate(server)
    metrics = scrape(server)
    assert prometheus.required_names() - metrics.names() == set()
    types, samples = metrics
    assert (types["commit_count"], types["znode_count"]) == ("counter", "gauge")
    # The metrics that 3.10 renamed have both names.
    for name in [name for name in types if types[name] == "counter" and not name.endswith("_total")]:
        assert (types[f"{name}_total"], samples[f"{name}_total"]) == ("counter", samples[name]), name
    assert "op_count_total_total" not in types
    assert {"jvm_memory_used_bytes", "jvm_memory_pool_max_bytes", "jvm_classes_currently_loaded"} <= types.keys()


def test_every_query_of_the_grafana_board_has_a_series(server):
    panels = json.loads((ROOT / "docker/helm/dashboard.json").read_text())["panels"]
    titles = {panel["title"] for panel in panels}
    assert {"Sessions", "Connections", "Elections", "Znodes", "Memory for znodes", "Free disk space"} <= titles
    samples = scrape(server).samples
    series = [*samples, "up"]  # Prometheus adds that one.
    for query in (target["expr"] for panel in panels for target in panel["targets"]):
        selectors = re.findall(r"(\w+)\{(.*?)instance=~", query.replace("!=", "="))
        assert selectors, query
        for name, label in selectors:
            assert any(key.partition("{")[0] == name and label in key for key in series), query
    assert 0 < samples["ferrokeeper_disk_free_bytes"] < samples["ferrokeeper_disk_total_bytes"]


def test_values(server):
    session = populate(server)
    commits = scrape(server).samples["commit_count"]
    session.ensure("/counted")
    assert scrape(server).samples["commit_count"] == commits + 1
    session.ensure("/nope")  # `populate` watches this path.
    samples = scrape(server).samples
    assert samples["node_created_watch_count_sum"] == 1
    assert samples["znode_count"] == command(server, "mntr")["znode_count"]
    assert samples["fsynctime_count"] >= samples["commit_count"] > 0
    assert samples["ferrokeeper_log_sync_seconds_count"] == samples["fsynctime_count"]
    assert samples['ferrokeeper_log_sync_seconds_bucket{le="+Inf",}'] == samples["fsynctime_count"]
    assert samples['server_state{state="standalone",}'] == 1
    assert samples["process_resident_memory_bytes"] > 1 << 20
    assert 0 < samples['jvm_memory_bytes_used{area="heap",}'] < samples['jvm_memory_bytes_max{area="heap",}']

    # The exporter does not change the format of mntr, and srst does not reset the exported counters.
    mntr = server.four_letter("mntr")
    assert "zk_avg_fsynctime\t" in mntr and "quantile" not in mntr
    server.four_letter("srst")
    assert scrape(server).samples["commit_count"] >= samples["commit_count"]


def test_filter_and_unsupported_requests(server):
    filtered = scrape(server, "?name[]=znode_count&name%5B%5D=fsynctime_sum")
    assert filtered.samples.keys() == {"znode_count", "fsynctime_sum"}
    assert prometheus.request(server, "POST", "/metrics").status == 405
    assert prometheus.request(server, "TRACE", "/metrics").status == 403
    assert prometheus.request(server, "GET", "/").status == 404


def test_jvm_metrics_can_be_disabled(start_server):
    settings = prometheus.settings() | {"metricsProvider.exportJvmInfo": "false"}
    server = start_server(settings, "ferrokeeper", admin=True)
    assert not [name for name in scrape(server).names() if name.startswith(("jvm_memory", "process_"))]


def test_busy_port_is_fatal(server, start_server):
    second = start_server(server.settings, "ferrokeeper", start=False)
    assert second.spawn().wait_exit() == 1
    assert "Cannot boot MetricsProvider" in second.log()


def test_znodes_near_the_client_limit_are_reported(server, sandbox):
    session = open_session(server)
    for count, path in enumerate(("/long", "/later"), 1):
        session.ensure(path, bytes(900_000))
        eventually(
            f"{path} to be counted",
            lambda: scrape(server).samples["ferrokeeper_nodes_near_client_limit"] == count,
            interval=0.1,
        )
    with pytest.raises(wire.Lost):
        server.connect().call(wire.SET, set_body("/long", bytes(2 << 20), -1))
    assert get(server, "/dashboard/api/overview").json()["long_nodes"] == 2
    assert {node["path"] for node in get(server, "/dashboard/api/hot").json()["long"]} == {"/long", "/later"}
    assert "Nodes nearly too long for clients: 2" in sandbox.run([FERROKEEPER, "status", server.connect_string]).stdout
    server.stop()
    # The warning is logged once an hour, so the second znode has none.
    assert re.findall(r'nearly too long for clients: (\d+)\. .*?"(.*?)"', server.log()) == [("1", "/long")]
    assert re.search(
        r'request of 2097177 bytes is refused, .*: jute.maxbuffer .* setData "/long" from 127.0.0.1:', server.log()
    )
