"""What Helm renders from the chart, without a cluster."""

import pytest

from packages.chart.cluster import CHART, render, tool

pytestmark = pytest.mark.micromamba


def test_new_password_restarts_the_pods(sandbox):
    """Otherwise the old password would stay valid."""

    def pod_template(**values):
        rendered = render(sandbox, values, "--show-only=templates/statefulset.yaml")
        return rendered[rendered.index("  template:") :]

    first = {"client": {"enabled": True, "serverUsers": "ann", "serverPasswords": "a"}}
    second = {"client": {**first["client"], "serverPasswords": "b"}}
    assert pod_template(auth=first) == pod_template(auth=first, replicaCount=5)
    assert pod_template(auth=first) != pod_template(auth=second)
    assert pod_template() != pod_template(auth={"super": {"password": "b"}})


def test_values_may_contain_templates(sandbox):
    """As in Bitnami's chart."""
    name = "{{ .Release.Name }}"
    term = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"a": name}}}
    values = {
        "commonLabels": {"a": name},
        "commonAnnotations": {"a": name},
        "podLabels": {"b": name},
        "podAnnotations": {"b": name},
        "extraEnvVars": [{"name": "A", "value": name}],
        "service": {"annotations": {"c": name}},
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}},
        "maxClientCnxns": 1000000,
    }
    rendered = render(sandbox, values)
    assert "{{" not in rendered
    assert 'value: "1000000"' in rendered


def test_unsupported_value_is_refused(sandbox):
    done = sandbox.run([tool("helm"), "template", "my", CHART, "--set=configuration=a"], check=False)
    assert "configuration is not supported" in done.stderr
