"""Configures and scrapes the Prometheus endpoint."""

import contextlib
import http.client
import re
from pathlib import Path
from typing import NamedTuple

from harness.ports import free_port
from harness.server import HttpResponse
from harness.waiting import PATIENCE

SAMPLE = re.compile(
    r'([a-zA-Z_:][a-zA-Z0-9_:]*)(\{(?:[a-zA-Z_]+="(?:[^"\\]|\\.)*",)*\})? (NaN|[+-]Inf|-?[0-9.]+(?:E-?[0-9]+)?)'
)


class Scrape(NamedTuple):
    types: dict  # by metric family
    samples: dict  # by name with labels

    def names(self):
        return {key.partition("{")[0] for key in self.samples}


def settings():
    """The keys of zoo.cfg for an endpoint on a free port."""
    return {
        "metricsProvider.className": "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.httpPort": free_port(),
    }


def request(server, method, path):
    port = server.settings["metricsProvider.httpPort"]
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        return HttpResponse(response.status, response.headers, response.read())


def scrape(server, query=""):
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
            assert match and match[1].startswith(family), line
            key = match[1] + (match[2] or "")
            assert key not in samples, line
            samples[key] = float(match[3])
    return Scrape(types, samples)


def required_names(leader=False):
    """The metrics that published dashboards and alert rules use."""
    text = Path(__file__).with_name("metric-names.txt").read_text()
    rows = [line.split() for line in text.splitlines() if line.strip() and not line.startswith("#")]
    return {name for name, *condition in rows if not condition or (leader and condition == ["leader"])}
