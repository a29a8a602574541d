"""What Helm renders from the chart, without a cluster."""

import json
import re

import pytest

from harness.server import ferrokeeper
from packages.chart.helm import CHART, documents, render, tool
from packages.chart.values import VALUES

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


def refusal(sandbox, *options):
    done = sandbox.run([tool("helm"), "template", "my", CHART, *options], check=False)
    assert done.returncode != 0
    return done.stderr


@pytest.mark.parametrize(
    "value, message",
    [
        ("replicacount=5", "replicacount"),
        ("persistence.sise=1Gi", "sise"),
        ("tls.quorum.enable=true", "enable"),
        ("resources.limit.memory=1Gi", "limit"),
        ("replicaCount=0", "replicaCount"),
        ("backup.keep=week", "keep"),
        ("zooServers=a", "zooServers is not supported"),
        ("networkPolicy.allowExternalEgress=false", "allowExternalEgress is not supported"),
        ("image.tag=3.9.3-debian-12-r21", "is a version of ZooKeeper"),
        ("image.repository=bitnamilegacy/zookeeper", "is Bitnami's image"),
    ],
)
def test_wrong_value_is_refused(sandbox, value, message):
    assert message in refusal(sandbox, f"--set={value}")


def test_harmless_values_of_bitnamis_chart_are_accepted_and_named(sandbox):
    values = {
        "enabled": True,
        "heapSize": 1024,
        "command": ["/scripts/setup.sh"],
        "diagnosticMode": {"enabled": False},
        "readinessProbe": {"probeCommandTimeout": 2},
        "tls": {"client": {"enabled": True, "existingSecret": "a", "existingSecretKeystoreKey": ""}},
    }
    command = [tool("helm"), "install", "my", CHART, "--values=-", "--dry-run=client"]
    output = sandbox.run(command, input=json.dumps(values)).stdout
    assert re.findall(r"(\S+) has no effect", output) == ["heapSize", "readinessProbe.probeCommandTimeout"]
    assert "/certs/client/zookeeper.keystore.jks" in output


def test_no_value_passes_in_silence():
    """What the schema accepts without looking is ignored with a note, or refused with advice in the README."""
    schema = json.loads((CHART / "values.schema.json").read_text())

    def unchecked(node, path):
        if "$ref" in node:
            node = schema["definitions"][node["$ref"].split("/")[-1]]
        if not node:
            yield ".".join(path)
        for name, child in node.get("properties", {}).items():
            yield from unchecked(child, [*path, name])

    text = (CHART / "bitnami.yaml").read_text()
    ignored, unsupported = re.findall(r"(?m)^  - (\S+)", text), re.findall(r"(?m)^  (\S+):", text)
    listed = {path for path in ignored + unsupported if not path.startswith("global.")}
    assert set(unchecked(schema, [])) == listed
    readme = (CHART / "README.md").read_text()
    assert [path for path in unsupported if f"`{path}`" not in readme] == []


def test_image_is_pinned_to_this_version(sandbox):
    version = ferrokeeper("--version").split()[1]
    rendered = render(sandbox, {"backup": {"enabled": True}})
    assert re.findall(r"image: (\S+)", rendered) == [f"ferrokeeper:{version}"] * 3


@pytest.mark.parametrize("name", ["default", "scheduling", "monitored"])
def test_rendering_is_repeatable(sandbox, name):
    """Argo CD renders the chart again and again, without access to the cluster."""
    assert render(sandbox, VALUES[name]) == render(sandbox, VALUES[name])


def test_new_configuration_restarts_the_pods(sandbox):
    first, second = (documents(render(sandbox, {"configuration": f"a={n}"}), "kind: StatefulSet") for n in (1, 2))
    assert first != second
