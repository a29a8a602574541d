"""The binary under test keeps the commands, settings, JSON fields, metrics and alarms of the previous release.

Both programs are asked, so there is no recorded list. Each test also looks for some known names in the previous
release's interface, because a parser that finds nothing would find no break.
"""

import re

import pytest

from ensemble.scenario import ReconfigScenario
from ensemble.upgrade import interfaces
from ensemble.upgrade.json_tour import JsonTour
from ensemble.upgrade.promises import objections
from harness.project import FERROKEEPER, ROOT
from harness.waiting import eventually
from operations.admin import prometheus
from security.servers import LONG_TIMEOUT_MS

# The timeout includes the build of the previous release, beside other tests.
pytestmark = [pytest.mark.release, pytest.mark.timeout(5400)]

# The deliberate breaks since the previous release, each with the changelog's words. Empty these after a release.
EXCEPTIONS = {
    "commands": {},
    "settings": {},
    "json": {},
    "metrics": {},
}
# No fault of a test and no busy machine may cause an election.
SETTINGS = ReconfigScenario.SETTINGS | {
    "syncLimit": 10_000,
    "election.failureTimeoutMs": LONG_TIMEOUT_MS,
    "maxSessionTimeout": LONG_TIMEOUT_MS,
}


@pytest.fixture
def compare(sandbox, previous):
    """compare(area, old, new) returns the objections, a line each."""
    version = sandbox.run([previous.binary, "--version"]).stdout.split()[1]
    news, heading, _ = (ROOT / "src/handbook/changelog.md").read_text().partition(f"\n## {version} ")
    assert heading, f"the changelog has no section for {version}"
    return lambda area, old, new: "\n".join(objections(old, new, EXCEPTIONS[area], " ".join(news.split())))


def start_release(sandbox, binary):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=SETTINGS, start=False)
    for member in ensemble:
        member.binary = binary
        member.settings |= prometheus.settings()
        member.set_disk_faults()
    return ensemble.start()


def test_commands_and_options(sandbox, previous, compare):
    old, new = (interfaces.commands(sandbox, binary) for binary in (previous.binary, FERROKEEPER))
    known = ("ensemble add --wait", "ls --output json", "ls -r", "dev kill", "cli getAcl", "cli -timeout")
    assert {f"command {words}" for words in known} <= old.keys()
    assert not compare("commands", old, new)


def test_settings(sandbox, previous, compare):
    # Every quoted word of the page, so also aliases and the settings without effect.
    names = sorted({"noSuchSetting", *re.findall(r"`([\w.*-]+)`", interfaces.settings_page(sandbox, previous.binary))})
    old, new = (interfaces.settings(sandbox, binary, names) for binary in (previous.binary, FERROKEEPER))
    assert old["default of tickTime"] == old["conf tickTime"] == {"3000"}
    assert {"effect of tickTime", "setting requestThrottleLimit", "setting preAllocSize"} <= old.keys()
    assert not {"effect of preAllocSize", "setting noSuchSetting"} & old.keys()
    assert old["default of dataDir"] == {""} and old["default of metricsProvider.httpPort"] == {"7000"}
    assert not compare("settings", old, new)


def test_json_fields(sandbox, previous, compare):
    def tour(binary):
        tour = JsonTour(sandbox, binary, start_release(sandbox, binary))
        tour.visit_all()
        tour.ensemble.kill()
        return tour

    old, new = tour(previous.binary), tour(FERROKEEPER)
    options = interfaces.commands(sandbox, previous.binary)
    with_json = {found[1] for name in options if (found := re.fullmatch("command (.+) --output", name))}
    assert with_json - old.commands == set(), "the tour lacks these commands"
    assert old.interface["json ensemble: .members[].alarms[].name"] == {"string"}
    assert not compare("json", old.interface, new.interface)


def test_metrics_and_alarms(sandbox, previous, compare):
    def start_used(binary):
        ensemble = start_release(sandbox, binary)
        for member in ensemble:
            client = member.connect()
            client.read(client.create(f"/through{member.sid}"))
        return ensemble

    old = interfaces.metrics(start_used(previous.binary))
    assert old["alarm no_quorum"] == {"critical"} and old["labels of ferrokeeper_alarm"] == {"name,severity"}
    assert old["metric of a leader: synced_followers"] == {"gauge"} and old["mntr of a follower: uptime"] == {"number"}
    ensemble = start_used(FERROKEEPER)
    # Some series appear only with their first value.
    found = lambda: compare("metrics", old, interfaces.metrics(ensemble))
    eventually(lambda: f"the previous release's metrics:\n{found()}", lambda: not found(), interval=1)
