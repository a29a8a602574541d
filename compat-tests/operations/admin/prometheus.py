"""Configures and scrapes the Prometheus endpoint."""

import contextlib
import http.client
import re
from pathlib import Path
from typing import NamedTuple

from harness.ports import free_port
from harness.server import HttpResponse, Server
from harness.types import Settings
from harness.waiting import PATIENCE

SAMPLE = re.compile(
    r'([a-zA-Z_:][a-zA-Z0-9_:]*)(\{(?:[a-zA-Z_]+="(?:[^"\\]|\\.)*",)*\})? (NaN|[+-]Inf|-?[0-9.]+(?:E-?[0-9]+)?)'
)


class Scrape(NamedTuple):
    types: dict[str, str]  # by metric family
    samples: dict[str, float]  # by name with labels

    def names(self) -> set[str]:
        return {key.partition("{")[0] for key in self.samples}


def settings() -> Settings:
    """The keys of zoo.cfg for an endpoint on a free port."""
    return {
        "metricsProvider.className": "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.httpPort": free_port(),
    }


def request(server: Server, method: str, path: str) -> HttpResponse:
    port = server.port_setting("metricsProvider.httpPort")
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        return HttpResponse(response.status, response.headers, response.read())


def scrape(server: Server, query: str = "") -> Scrape:
    """Reads the metrics, and checks that every line is in Prometheus's text format."""
    response = request(server, "GET", f"/metrics{query}")
    assert response.status == 200
    assert response.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
    types, samples, family = {}, {}, None
    for line in response.body.decode().splitlines():
        if line.startswith("# HELP "):
            family = line.split(" ")[2]
            assert line == f"# HELP {family} {family}"
        elif line.startswith("# TYPE "):
            _, _, name, metric_type = line.split(" ")
            assert name == family and name not in types, line
            types[name] = metric_type
        else:
            match = SAMPLE.fullmatch(line)
            assert match and family and match[1].startswith(family), line
            key = match[1] + (match[2] or "")
            assert key not in samples, line
            samples[key] = float(match[3])
    return Scrape(types, samples)


def required_names(leader: bool = False) -> set[str]:
    """The metrics that published dashboards and alert rules use."""
    text = Path(__file__).with_name("metric-names.txt").read_text()
    rows = [line.split() for line in text.splitlines() if line.strip() and not line.startswith("#")]
    return {name for name, *condition in rows if not condition or (leader and condition == ["leader"])}
