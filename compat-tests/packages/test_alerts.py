"""The alert rules of the Debian package and of the Helm chart, evaluated by promtool on made-up series."""

import json
import re
import textwrap
import urllib.request

import pytest

from harness.ports import free_port
from harness.waiting import PATIENCE, eventually
from operations.handbook.pages import HANDBOOK, blocks
from packages.chart.helm import CHART, documents, render

pytestmark = pytest.mark.prometheus

RULES = CHART / "alerts.yml"
# What the ServiceMonitor of the release `my` calls its targets.
TARGET = 'job="zk", namespace="default", service="my-ferrokeeper-metrics"'
ALARM = 'ferrokeeper_alarm{{name="{}", severity="{}"}}'.format
WRITES = 'ferrokeeper_write_seconds_bucket{{le="{}"}}'.format

# A server is {series: values}, in promtool's notation, with a sample each minute.
HEALTHY = {
    "up": "1x200",
    "ferrokeeper_build_info": "1x200",
    "znode_count": "5x200",
    "ephemerals_count": "0x200",
    ALARM("no_quorum", "critical"): "0x200",
    ALARM("disk_low", "warning"): "0x200",
    "looking_count": "1x200",
    "connection_rejected": "0x200",
    "open_file_descriptor_count": "700x200",
    "max_file_descriptor_count": "1000x200",
    WRITES("0.1"): "0+999x200",
    WRITES("1"): "0+1000x200",
    WRITES("+Inf"): "0+1000x200",
}
DIES = {"up": "1 1 0x200", "ferrokeeper_build_info": "1 1 stale", "znode_count": "5 5 stale"}
LOOKING = HEALTHY | {"znode_count": "5 stale", ALARM("no_quorum", "critical"): "0 1x200"}
STRAINED = {"looking_count": "0+1x200", "connection_rejected": "0+1x200", "open_file_descriptor_count": "900x200"}
JAVA = {name: values for name, values in HEALTHY.items() if not name.startswith("ferrokeeper")}
LARGE = HEALTHY | {"znode_count": "1400x200"}
# The metrics of the backup job. promtool's time begins at 0, so these are seconds since the first sample.
SUCCESS = "ferrokeeper_backup_last_success_timestamp_seconds"
CHANGED = "ferrokeeper_backup_history_changed"
JOB = {SUCCESS: "0+60x1800", CHANGED: "0x1800"}

# name: (the servers, the minute, the alerts that fire then)
CASES = {
    "healthy": ([HEALTHY] * 3, 30, []),
    "a restart": ([HEALTHY, HEALTHY | {"up": "1 0 0 1x200", "looking_count": "3 3 _ 1x200"}], 2, []),
    "a short warning": ([HEALTHY | {ALARM("disk_low", "warning"): "0 1 1 1 0x200"}], 3, []),
    "a lasting warning": ([HEALTHY | {ALARM("disk_low", "warning"): "1x200"}], 6, ["WarningAlarm"]),
    "one member is cut off": ([HEALTHY, HEALTHY, LOOKING], 3, ["CriticalAlarm"]),
    "one member is down": ([HEALTHY, HEALTHY, DIES], 5, ["Down"]),
    "no quorum": ([LOOKING, DIES, DIES], 5, ["CriticalAlarm", "Down", "Unavailable"]),
    "all are down for hours": ([DIES] * 3, 180, ["Down", "Unavailable"]),
    "all targets are gone": ([DIES | {"up": "1 1 stale"}], 5, ["Unavailable"]),
    "Java members still serve": ([DIES, JAVA, JAVA], 5, ["Down"]),
    "other programs": ([JAVA | STRAINED, {"up": "0x200"}], 30, []),
    "strained": ([HEALTHY | STRAINED], 30, ["ConnectionsRejected", "FileDescriptorsLow", "FrequentElections"]),
    "one rejected connection": ([HEALTHY | {"connection_rejected": "0 0 1x200"}], 12, []),
    "slow writes": ([HEALTHY | {WRITES("0.1"): "0+900x200"}], 30, ["SlowWrites"]),
    "the tree is lost": ([LARGE | {"znode_count": "1400x60 5x140"}] * 3, 90, ["ZnodesVanished"]),
    "the tree is lost in an outage": ([LARGE | {"znode_count": "1400x60 stale _x120 5x20"}], 190, ["ZnodesVanished"]),
    "most of the tree is deleted": ([LARGE | {"znode_count": "1400x60 600x140"}], 63, ["ZnodesVanished"]),
    "a third is deleted": ([LARGE | {"znode_count": "1400x60 900x140"}], 63, []),
    "a small tree is deleted": ([LARGE | {"znode_count": "90x60 5x140"}], 63, []),
    "ephemerals expire": ([LARGE | {"znode_count": "9200x60 200x140", "ephemerals_count": "9000x60 0x140"}], 63, []),
    "a queue drains": ([LARGE | {"znode_count": "1400x60 90000x30 1400x110"}], 95, []),
    "a new member is still empty": ([LARGE, LARGE | {"znode_count": "_x60 5x140"}], 63, []),
    "a large tree restarts": ([LARGE | {"znode_count": "1400x60 stale 1400x140"}] * 3, 63, []),
    "a Java ensemble loses its tree": ([JAVA | {"znode_count": "1400x60 5x140"}], 63, []),
}
# The same for the machine of the backup job, and a minute in the 27th hour.
LATE = 26 * 60 + 30
JOB_CASES = {
    "backups succeed": ([JOB], LATE, []),
    "backups have failed for hours": ([JOB | {SUCCESS: "0x1800"}], 25 * 60, []),
    "backups have failed for a day": ([JOB | {SUCCESS: "0x1800"}], LATE, ["BackupTooOld"]),
    "the job's machine is gone": ([{SUCCESS: "0 stale", CHANGED: "0 stale"}], LATE, ["BackupTooOld"]),
    "the job is not used": ([{"up": "1x1800"}], LATE, []),
    "the history has changed": ([JOB | {CHANGED: "0x9 1x1800"}], LATE, ["BackupHistoryChanged"]),
    "the change is cleared": ([JOB | {CHANGED: "0x9 1x9 0x1800"}], 21, []),
}

# The same for the chart's CronJob, as kube-state-metrics sees it.
CRONJOB = '{cronjob="my-ferrokeeper-backup"}'
CREATED, SUCCEEDED = f"kube_cronjob_created{CRONJOB}", f"kube_cronjob_status_last_successful_time{CRONJOB}"


def failed_pod(container, name="my-ferrokeeper-backup-1-a"):
    """A pod that is created in minute 10, and is deleted ten minutes later."""
    reason = f'kube_pod_container_status_terminated_reason{{pod="{name}", container="{container}", reason="Error"}}'
    return {f'kube_pod_created{{pod="{name}"}}': "_x10 600x9 stale", reason: "_x11 1x8 stale"}


STUCK = {CREATED: "0x1800", SUCCEEDED: "60x1800"}
CRONJOB_CASES = [
    ([STUCK | {SUCCEEDED: "0+60x1800"}], LATE, []),
    ([STUCK], LATE, ["BackupTooOld"]),
    ([{CREATED: "0x1800"}], 60, []),
    ([{CREATED: "0x1800"}], LATE, ["BackupTooOld"]),
    ([STUCK | failed_pod("upload")], 60, []),
    ([STUCK | failed_pod("history")], 60, ["BackupHistoryChanged"]),
    ([STUCK | failed_pod("history", "other-backup-1-a")], 60, []),
    ([STUCK | failed_pod("history") | {SUCCEEDED: "60x30 1800x60"}], 60, []),
]


def scenario(servers, minute, alerts, target=TARGET):
    def labelled(series, instance):
        name, _, labels = series.rstrip("}").partition("{")
        return f'{name}{{{target}, instance="zk{instance}", {labels}}}'

    return {
        "input_series": [
            {"series": labelled(series, instance), "values": values}
            for instance, server in enumerate(servers)
            for series, values in server.items()
        ],
        "promql_expr_test": [
            {
                "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
                "eval_time": f"{minute}m",
                "exp_samples": [{"labels": f'{{alertname="Ferrokeeper{name}"}}', "value": 1} for name in alerts],
            }
        ],
    }


def promtool_test(sandbox, rules, tests):
    file = sandbox.path / "tests.json"
    file.write_text(json.dumps({"rule_files": [str(rules)], "tests": [{"interval": "1m"} | test for test in tests]}))
    sandbox.run(["promtool", "test", "rules", file])


@pytest.mark.parametrize("name", CASES | JOB_CASES)
def test_alerts(sandbox, name):
    promtool_test(sandbox, RULES, [scenario(*(CASES | JOB_CASES)[name])])


def test_each_alert_fires_in_some_case():
    tested = {alert for _, _, alerts in (CASES | JOB_CASES).values() for alert in alerts}
    assert tested == set(re.findall(r"alert: Ferrokeeper(\w+)", RULES.read_text()))


def test_prometheus_accepts_the_configuration_of_the_handbook(sandbox):
    [example] = [block.code for block in blocks(HANDBOOK / "monitoring.md") if block.info == ["yaml"]]
    file = sandbox.path / "prometheus.yml"
    file.write_text(example.replace("/usr/share/ferrokeeper/alerts.yml", str(RULES)))
    assert "1 rule files found" in sandbox.run(["promtool", "check", "config", file]).stdout


def test_alert_names_the_alarm_and_its_entry_in_the_handbook(sandbox):
    labels = dict(re.findall(r'(\w+)="(.*?)"', TARGET)) | {"instance": "zk0", "name": "no_quorum"}
    annotations = {"summary": "zk0 has the alarm no_quorum", "handbook": "ferrokeeper help alarms no_quorum"}
    alert = {"exp_labels": labels | {"severity": "critical"}, "exp_annotations": annotations}
    expectation = {"eval_time": "3m", "alertname": "FerrokeeperCriticalAlarm", "exp_alerts": [alert]}
    series = scenario([LOOKING], 3, [])["input_series"]
    promtool_test(sandbox, RULES, [{"input_series": series, "alert_rule_test": [expectation]}])


def chart_rules(sandbox, **values):
    rendered = render(sandbox, {"metrics": {"enabled": True, "prometheusRule": {"enabled": True}}, **values})
    [resource] = documents(rendered, "kind: PrometheusRule")
    rules = sandbox.path / "rules.yml"
    rules.write_text(textwrap.dedent(resource.partition("\nspec:\n")[2]))
    return rules


@pytest.mark.micromamba
def test_chart_alerts_on_its_cronjob_if_it_has_one(sandbox):
    promtool_test(sandbox, chart_rules(sandbox, backup={"enabled": True}), [scenario(*case) for case in CRONJOB_CASES])
    others = [*CRONJOB_CASES, *JOB_CASES.values()]
    promtool_test(sandbox, chart_rules(sandbox), [scenario(servers, minute, []) for servers, minute, _ in others])


@pytest.mark.micromamba
def test_chart_has_the_same_alerts_for_its_own_servers_only(sandbox):
    rules = chart_rules(sandbox)
    other = TARGET.replace("my-", "other-")
    own = [scenario(*case) for case in CASES.values()]
    promtool_test(sandbox, rules, own + [scenario(servers, minute, [], other) for servers, minute, _ in CASES.values()])


def test_a_real_member_has_the_series(sandbox):
    """And has no znode_count without a quorum, on which FerrokeeperUnavailable relies."""
    ensemble = sandbox.ensemble(["ferrokeeper"] * 2, start=False)
    first, second = ensemble
    port = free_port()
    first.settings |= {
        "metricsProvider.className": "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.httpPort": port,
    }

    def names():
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=PATIENCE) as response:
            return set(re.findall(r"(?m)^\w+", response.read().decode()))

    used = set(re.findall(r'(?<![\w:])(\w+){job!=""', RULES.read_text())) - {"up", "ALERTS"}
    ensemble.start()
    eventually(lambda: f"the series {used - names()}", lambda: used <= names())
    second.kill()
    eventually("znode_count to disappear", lambda: "znode_count" not in names())
    assert {"ferrokeeper_build_info", "ferrokeeper_alarm"} <= names()
