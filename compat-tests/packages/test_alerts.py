"""The alert rules of the Debian package and of the Helm chart, evaluated by promtool on made-up series."""

import json
import re
import textwrap
import urllib.request

import pytest

from harness.ports import free_port
from harness.waiting import PATIENCE, eventually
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
}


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


@pytest.mark.parametrize("name", CASES)
def test_alerts(sandbox, name):
    promtool_test(sandbox, RULES, [scenario(*CASES[name])])


def test_each_alert_fires_in_some_case():
    tested = {alert for _, _, alerts in CASES.values() for alert in alerts}
    assert tested == set(re.findall(r"alert: Ferrokeeper(\w+)", RULES.read_text()))


def test_alert_names_the_alarm_and_its_entry_in_the_handbook(sandbox):
    labels = dict(re.findall(r'(\w+)="(.*?)"', TARGET)) | {"instance": "zk0", "name": "no_quorum"}
    annotations = {"summary": "zk0 has the alarm no_quorum", "handbook": "ferrokeeper help alarms no_quorum"}
    alert = {"exp_labels": labels | {"severity": "critical"}, "exp_annotations": annotations}
    expectation = {"eval_time": "3m", "alertname": "FerrokeeperCriticalAlarm", "exp_alerts": [alert]}
    series = scenario([LOOKING], 3, [])["input_series"]
    promtool_test(sandbox, RULES, [{"input_series": series, "alert_rule_test": [expectation]}])


@pytest.mark.micromamba
def test_chart_has_the_same_alerts_for_its_own_servers_only(sandbox):
    rendered = render(sandbox, {"metrics": {"enabled": True, "prometheusRule": {"enabled": True}}})
    [resource] = documents(rendered, "kind: PrometheusRule")
    rules = sandbox.path / "rules.yml"
    rules.write_text(textwrap.dedent(resource.partition("\nspec:\n")[2]))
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

    used = set(re.findall(r'(\w+){job!=""', RULES.read_text())) - {"up", "ALERTS"}
    ensemble.start()
    eventually(lambda: f"the series {used - names()}", lambda: used <= names())
    second.kill()
    eventually("znode_count to disappear", lambda: "znode_count" not in names())
    assert {"ferrokeeper_build_info", "ferrokeeper_alarm"} <= names()
