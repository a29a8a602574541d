"""A compose project of Java servers is switched to this image. Its Prometheus, dashboard and alert rules keep working.

Grafana is in no package that the tests could install, so the queries of its panels go directly to a real Prometheus.
"""

import contextlib
import json
import math
import re
import socket
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

import pytest

from harness.ports import free_port
from harness.project import ROOT
from harness.server import four_letter
from harness.waiting import PATIENCE, eventually
from packages.docker import ONE_LEADER, POLL_INTERVAL, Compose

pytestmark = [
    pytest.mark.release,
    pytest.mark.docker,
    pytest.mark.java,
    pytest.mark.prometheus,
    pytest.mark.slow,
    pytest.mark.xdist_group("docker"),
]

HERE = Path(__file__).parent
MEMBERS = ("zoo1", "zoo2", "zoo3")
RULES = HERE / "alerts.yml"
TIMEOUT_S = 10
SCRAPES = 8

# The alerts that the test triggers. The others need a million znodes, or a faulty machine.
CLIENT_ALERTS = {
    "many watches",
    "many ephemerals",
    "many connections",
    "very many connections",
    "many open files",
    "connections rejected",
}
DEAD_LEADER_ALERTS = {"server down", "member missing", "follower missing", "election", "time without leader"}
NO_QUORUM_ALERTS = {"no leader"}
# A busy disk can trigger these with any server, so they are ignored.
MACHINE_ALERTS = {"slow fsync", "slow fsync over two minutes", "slow answers", "very slow answers", "requests pile up"}

# Metrics whose queries have a result only with Java servers, and why.
WITHOUT_DATA = {
    "startup_snap_load_time": "a median of no samples: no snapshot is loaded at startup",
    "snapshottime_sum": "a mean of no samples, until the first large flush",
    "pending_session_queue_size": "a median of no samples: there is no queue between a session and the commit",
}
# Metrics that are positive with Java servers and may be zero with Ferrokeeper, by reason.
MAY_BE_ZERO = {
    "no such stage, queue or cache": """
        response_packet_cache_misses response_packet_cache_hits response_packet_get_children_cache_misses
        response_packet_get_children_cache_hits startup_snap_load_time startup_snap_load_time_count
        startup_snap_load_time_sum prep_process_time_sum prep_processor_queue_time_ms_sum prep_processor_queue_size_sum
        outstanding_changes_queued outstanding_changes_removed close_session_prep_time_sum sync_process_time_sum
        sync_processor_queue_flush_time_ms_sum sync_processor_queue_size_sum
        read_commitproc_time_ms_sum write_commitproc_time_ms_sum write_commit_proc_req_queued_sum
        read_commit_proc_req_queued_sum commit_commit_proc_req_queued_sum requests_in_session_queue_sum
        read_commit_proc_issued_sum
        concurrent_request_processing_in_commit_processor_sum
        time_waiting_empty_pool_in_commit_processor_read_ms_sum pending_session_queue_size pending_session_queue_size_sum
        local_write_committed_time_ms_sum server_write_committed_time_ms_sum
        reads_after_write_in_session_queue_sum session_queues_drained_sum reads_issued_from_session_queue_sum
        write_final_proc_time_ms_sum read_final_proc_time_ms_sum""",
    "no JVM": "jvm_classes_loaded jvm_pause_time_ms_sum jvm_gc_collection_seconds_sum",
    "not measured": "write_per_namespace_sum read_per_namespace_sum",
    "whole milliseconds, which may round to zero": """
        election_time election_time_sum follower_sync_time_sum dbinittime dbinittime_sum fsynctime fsynctime_sum
        snapshottime_count snapshottime_sum readlatency_sum updatelatency_sum min_latency max_latency avg_latency
        leader_unavailable_time_sum commit_process_time_sum write_batch_time_in_commit_processor_sum proposal_latency_sum
        quorum_ack_latency_sum propagation_latency_sum commit_propagation_latency_sum proposal_ack_creation_latency""",
    "gauges that depend on the moment": "learner_handler_qp_size_sum outstanding_requests num_alive_connections watch_count pending_syncs",
    "counted only if a connection happens to be lost": "revalidate_count stale_sessions_expired sessionless_connections_expired",
    "depend on how each member was synchronized": "snap_count diff_count looking_count startup_txns_loaded startup_txns_loaded_sum",
}


def test_dashboard_and_alerts_survive_the_switch_from_java(sandbox, docker, image, java_image):
    sandbox.run(["promtool", "check", "rules", RULES])
    project = Project(docker)

    project.up(java_image)
    zk = project.client(*MEMBERS)
    zk.create("/kept", b"value")
    zk.create("/kept/mine", ephemeral=True)
    before = zk.get("/kept")
    prometheus = Prometheus(sandbox, project)
    java_results = observe(project, prometheus)
    prometheus.process.kill()
    java_expositions = project.expositions()

    project.up(image)
    assert zk.retry(zk.get, "/kept") == before
    assert zk.exists("/kept/mine"), "the session did not survive the switch"
    eventually("the health checks", project.is_healthy, interval=POLL_INTERVAL)
    prometheus = Prometheus(sandbox, project)
    results = observe(project, prometheus)
    assert prometheus.fired() == set()
    compare_results(java_results, results)
    for query, instances in prometheus.results(chart_panels()).items():
        assert len(instances) == len(MEMBERS), query
    for mode, exposition in project.expositions().items():
        compare_expositions(sandbox, java_expositions[mode], exposition)
    trigger_alerts(project, prometheus)


class Project:
    """The operator's compose project, existing.yaml, on free ports."""

    def __init__(self, docker):
        self.docker = docker
        self.ports = {(name, port): free_port() for name in MEMBERS for port in (2181, 7000)}
        published = iter(self.ports.values())
        text = (HERE / "existing.yaml").read_text()
        self.text = re.sub(r"127\.0\.0\.1:\d+:", lambda _: f"127.0.0.1:{next(published)}:", text)
        self.file = docker.sandbox.path / "compose.yaml"
        self.compose = Compose(docker, self.file)

    def up(self, image):
        self.file.write_text(self.text.replace("image: zookeeper", f"image: {image}"))
        self.compose("up", "--detach")
        eventually(f"{image} to serve", lambda: sorted(self.modes().values()) == ONE_LEADER, interval=POLL_INTERVAL)

    def stop(self, name):
        self.docker("stop", self.compose.container(name))

    def is_healthy(self):
        return all(self.compose.container(name).state()["Health"]["Status"] == "healthy" for name in MEMBERS)

    def client(self, *names):
        return self.docker.client(*(f"127.0.0.1:{self.ports[name, 2181]}" for name in names))

    def modes(self):
        responses = {name: four_letter(self.ports[name, 2181], "srvr", TIMEOUT_S) or "" for name in MEMBERS}
        return {name: mode[1] for name, text in responses.items() if (mode := re.search(r"^Mode: (\w+)$", text, re.M))}

    def exposition(self, name):
        with urllib.request.urlopen(
            f"http://127.0.0.1:{self.ports[name, 7000]}/metrics", timeout=TIMEOUT_S
        ) as response:
            return response.read().decode()

    def expositions(self):
        """By mode, because a leader and a follower have different metrics, and any member may lead."""
        return {mode: self.exposition(name) for name, mode in self.modes().items()}


class Prometheus:
    """Scrapes the members every second, and evaluates the alert rules with their minutes shortened to seconds."""

    def __init__(self, sandbox, project):
        directory = sandbox.directory("prometheus")
        (directory / "rules.yml").write_text(re.sub(r"for: (\d+)m", r"for: \1s", RULES.read_text()))
        targets = [
            {"targets": [f"127.0.0.1:{project.ports[name, 7000]}"], "labels": {"instance": f"{name}:7000"}}
            for name in MEMBERS
        ]
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["rules.yml"],
            "scrape_configs": [{"job_name": "zookeeper", "static_configs": targets}],
        }
        (directory / "prometheus.yml").write_text(json.dumps(config))
        self.address = f"127.0.0.1:{free_port()}"
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={self.address}"]
        self.process = sandbox.spawn(["prometheus", *options], cwd=directory)
        self.wait_scrapes(1)

    def get(self, endpoint, **parameters):
        url = f"http://{self.address}/api/v1/{endpoint}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=TIMEOUT_S) as response:
                return json.load(response)["data"]
        except urllib.error.HTTPError as error:
            if error.code == 503:
                raise  # Prometheus is starting.
            raise AssertionError(f"{parameters}: {error.read().decode()}") from error

    def query(self, expression):
        """[(labels, value)] without NaN."""
        samples = [(each["metric"], float(each["value"][1])) for each in self.get("query", query=expression)["result"]]
        return [(labels, value) for labels, value in samples if not math.isnan(value)]

    def results(self, expressions):
        """{expression: {instance: [value]}}. An aggregate has the instance "-"."""
        results = {expression: {} for expression in expressions}
        for expression, instances in results.items():
            for labels, value in self.query(expression):
                instances.setdefault(labels.get("instance", "-"), []).append(value)
        return results

    def scrapes(self):
        """How many successful scrapes every member has had."""
        try:
            samples = self.query("sum_over_time(up[10m])")
        except OSError:
            return 0
        return min(value for _, value in samples) if len(samples) == len(MEMBERS) else 0

    def wait_scrapes(self, count):
        eventually(f"{count} scrapes of every member", lambda: self.scrapes() >= count, interval=POLL_INTERVAL)

    def wait_new_scrape(self):
        """Waits for two more scrapes, because the first may have begun already."""
        self.wait_scrapes(self.scrapes() + 2)

    def fired(self):
        samples = self.query('max_over_time(ALERTS{alertstate="firing"}[10m])')
        return {labels["alertname"] for labels, _ in samples} - MACHINE_ALERTS

    def rule_queries(self):
        """The expressions of the alert rules without their thresholds, except for the rule that tests for absence."""
        rules = [rule["query"] for group in self.get("rules")["groups"] for rule in group["rules"]]
        assert len(rules) == RULES.read_text().count("expr:")
        return [re.sub(r"\s*(==|!=|>|<)[^()]*$", "", rule) for rule in rules if "unless" not in rule]


def existing_panels():
    """The queries of the operator's dashboard, with the variables filled in as Grafana does."""
    lines = [line for line in (HERE / "dashboard.txt").read_text().splitlines() if line and not line.startswith("#")]
    instances = "|".join(f"{name}:7000" for name in MEMBERS)
    return [line.replace("$job", "zookeeper").replace("$instance", instances) for line in lines]


def chart_panels():
    """The queries of the dashboard in the Helm chart."""
    dashboard = json.loads((ROOT / "docker/helm/dashboard.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    return [
        query.replace("$job", "zookeeper").replace("$instance", ".+").replace("$__rate_interval", "10m")
        for query in queries
    ]


def observe(project, prometheus):
    """Runs a light workload whose znodes some scrapes see and others do not. Returns the results of all queries."""
    while prometheus.scrapes() < SCRAPES:
        clients = {name: begin_workload(project, name) for name in MEMBERS}
        prometheus.wait_new_scrape()
        for name, zk in clients.items():
            end_workload(project, name, zk)
        prometheus.wait_new_scrape()
    return prometheus.results(existing_panels() + prometheus.rule_queries())


def begin_workload(project, name):
    """Sends every common kind of request to one member. Leaves some znodes, one of them ephemeral."""
    zk = project.client(name)
    top = f"/work-{name}"
    zk.exists(top, watch=lambda event: None)
    zk.ensure_path(top)
    zk.get(top, watch=lambda event: None)
    zk.set(top, b"x")
    for i in range(3):
        zk.get_children(top, watch=lambda event: None)
        zk.create(f"{top}/{i}", b"value", ephemeral=i == 0)
        for _ in range(3):
            zk.get(f"{top}/{i}")
            zk.get_children(top)
    transaction = zk.transaction()
    transaction.set_data(f"{top}/1", b"y")
    transaction.delete(f"{top}/2")
    assert True in transaction.commit()
    zk.get(f"{top}/1", watch=lambda event: None)
    zk.sync(top)
    return zk


def end_workload(project, name, zk):
    zk.delete(f"/work-{name}/1")
    zk.stop()
    zk = project.client(name)
    zk.delete(f"/work-{name}", recursive=True)
    zk.stop()


def compare_results(with_java, with_ferrokeeper):
    """Every query has results from as many instances as with Java, and not only zeros where Java has more."""
    may_be_zero = {name for names in MAY_BE_ZERO.values() for name in names.split()}
    is_nonzero = lambda instances: any(any(values) for values in instances.values())
    without_data, only_zeros = [], []
    for query, theirs in with_java.items():
        ours = with_ferrokeeper[query]
        metrics = set(re.findall("[a-z_]{4,}", query))
        if not ours or len(ours) < len(theirs):
            if not metrics & WITHOUT_DATA.keys():
                without_data.append(query)
        elif is_nonzero(theirs) and not is_nonzero(ours) and not metrics & may_be_zero:
            only_zeros.append(query)
    assert without_data == []
    assert only_zeros == []


def compare_expositions(sandbox, theirs, ours):
    """Java's metrics are all there, and promtool has no complaint about the additional ones."""

    def names(exposition):
        return {re.split("[ {]", line)[0] for line in exposition.splitlines() if not line.startswith("#")}

    def complaints(exposition):
        done = sandbox.run(["promtool", "check", "metrics"], input=exposition, check=False)
        assert done.returncode in (0, 3), done.stderr  # 3: readable, with complaints
        return set(done.stderr.splitlines())

    assert {name for name in names(theirs) - names(ours) if not re.match("jvm_(info|buffer_pool)", name)} == set()
    assert {line for line in complaints(ours) - complaints(theirs) if line.startswith("ferrokeeper")} == set()


def trigger_alerts(project, prometheus):
    """The alerts that can be triggered fire, and no others."""

    def wait_fired(alerts):
        eventually(
            lambda: f"the alerts {alerts - prometheus.fired()}",
            lambda: alerts <= prometheus.fired(),
            interval=POLL_INTERVAL,
        )

    zk = project.client("zoo1")
    requests = [zk.exists_async(f"/never/{i}", watch=lambda event: None) for i in range(10001)]
    requests += [zk.create_async(f"/mine-{i}", ephemeral=True) for i in range(101)]
    for request in requests:
        request.get(timeout=PATIENCE)
    with contextlib.ExitStack() as connections:
        for name in ["zoo1"] * 70 + ["zoo3"] * 310:
            connections.enter_context(socket.create_connection(("127.0.0.1", project.ports[name, 2181]), TIMEOUT_S))
        wait_fired(CLIENT_ALERTS)
    zk.stop()

    # A member refuses srvr until it has noticed that those connections are closed.
    [leader] = eventually(
        "the leader",
        lambda: [name for name, mode in project.modes().items() if mode == "leader"],
        interval=POLL_INTERVAL,
    )
    project.stop(leader)
    wait_fired(DEAD_LEADER_ALERTS)
    project.stop(next(name for name in MEMBERS if name != leader))
    wait_fired(NO_QUORUM_ALERTS)
    assert prometheus.fired() == CLIENT_ALERTS | DEAD_LEADER_ALERTS | NO_QUORUM_ALERTS
