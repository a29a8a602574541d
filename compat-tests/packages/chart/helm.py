"""The programs of Helm and Kubernetes, and the chart's rendering without a cluster."""

import functools
import json
from pathlib import Path

from harness import conda
from harness.project import ROOT
from harness.sandbox import Sandbox
from harness.types import JsonObject, Word

CHART = ROOT / "docker/helm"
# Debian has neither Helm nor Kubernetes. Later kubelets no longer support Debian 12's containerd.
CONDA_PACKAGES = ("kubernetes-helm", "kubernetes-server=1.34", "kubernetes-client", "etcd", "coredns")


@functools.cache
def tool(name: str) -> Path:
    return conda.programs("kubernetes", *CONDA_PACKAGES) / name


def package(sandbox: Sandbox, repository: str) -> Path:
    """Packages the chart as a release does, with the image in this repository as the default."""
    file = sandbox.path / "chart.tgz"
    sandbox.run([ROOT / "docker/chart", file], env={"IMAGE_REPOSITORY": repository})
    return file


def render(sandbox: Sandbox, values: JsonObject, *options: Word, chart: Path = CHART) -> str:
    command = [tool("helm"), "template", "my", chart, "--values=-", *options]
    return sandbox.run(command, input=json.dumps(values)).stdout


def documents(rendered: str, text: str) -> list[str]:
    """The objects in Helm's output that contain this text."""
    return [document for document in rendered.split("\n---\n") if text in document]
