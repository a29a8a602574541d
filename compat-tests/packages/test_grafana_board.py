"""The texts and colours at the top of the Grafana board, from a real Prometheus that scrapes a failing ensemble.

Grafana is in no package that the tests could install, so `Board` fills in the legends and applies the colour rules.
"""

import contextlib
import json
import re
import urllib.parse
import urllib.request

import pytest

from harness.ports import free_port
from harness.project import ROOT
from harness.waiting import PATIENCE, eventually
from operations.admin import prometheus

pytestmark = [pytest.mark.prometheus, pytest.mark.extended]


def test_board_begins_with_alarms_and_roles_by_name(sandbox):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, start=False)
    for member in ensemble:
        member.settings |= prometheus.settings()
    board = Board(sandbox, ensemble.start())
    assert [panel["title"] for panel in board.panels[:2]] == ["Alarms", "Roles"]
    board.wait("roles", {"zk1: follower": "green", "zk2: follower": "green", "zk3: leader": "blue"})
    board.wait("alarms", {f"zk{member.sid}: no alarm": "green" for member in ensemble})

    ensemble[1].kill()
    down = {"zk1: unreachable": "red"}
    board.wait("alarms", down | {"zk2: no alarm": "green", "zk3: no_spare_voter warning": "orange"})

    ensemble[2].kill()
    down |= {"zk2: unreachable": "red"}
    board.wait("alarms", down | {"zk3: no_quorum critical": "red"})
    board.wait("roles", down | {"zk3: not serving": "red"})


class Board:
    def __init__(self, sandbox, ensemble):
        panels = json.loads((ROOT / "docker/helm/dashboard.json").read_text())["panels"]
        self.panels = sorted(panels, key=lambda panel: (panel["gridPos"]["y"], panel["gridPos"]["x"]))
        ports = {f"zk{member.sid}": member.settings["metricsProvider.httpPort"] for member in ensemble}
        ports["another-service"] = free_port()  # is down, and must not appear
        targets = [{"targets": [f"127.0.0.1:{port}"], "labels": {"instance": name}} for name, port in ports.items()]
        job = {"job_name": "zookeeper", "scrape_interval": "1s", "static_configs": targets}
        directory = sandbox.directory("prometheus")
        (directory / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
        self.address = f"127.0.0.1:{free_port()}"
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={self.address}"]
        sandbox.spawn(["prometheus", *options], cwd=directory)

    def wait(self, subject, expected):
        """Waits until the panel on this subject, and the end of its history, show exactly these texts and colours."""
        panels = [panel for panel in self.panels if subject in panel["title"].lower()]
        shown = lambda: [self.shown(panel) for panel in panels]
        eventually(lambda: f"{expected} instead of {shown()}", lambda: shown() == [expected] * 2, interval=0.5)

    def shown(self, panel):
        """The colour of each text, or None while Prometheus starts."""
        [target] = panel["targets"]
        query = urllib.parse.quote(re.sub(r"\$(job|instance)", ".+", target["expr"]))
        url = f"http://{self.address}/api/v1/query?query={query}"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=PATIENCE) as response:
            texts = [legend(target, series["metric"]) for series in json.load(response)["data"]["result"]]
            return {text.strip(): colour(panel["fieldConfig"], text) for text in texts}


def legend(target, labels):
    return re.sub(r"\{\{(\w+)\}\}", lambda match: labels.get(match[1], ""), target["legendFormat"])


def colour(config, text):
    for override in config["overrides"]:
        if re.search(override["matcher"]["options"].strip("/"), text):
            return override["properties"][0]["value"]["fixedColor"]
    return config["defaults"]["color"]["fixedColor"]
