"""A file with one line for each test that has ended, from which `qualify` continues an interrupted run."""

import collections
import dataclasses
import json
import re
from pathlib import Path

import pytest


@dataclasses.dataclass
class Outcome:
    name: str
    passed: bool
    seconds: float = 0
    # The cases of another runner that this test has reported, or else 1.
    cases: int = 1
    # From `record_property`.
    properties: dict = dataclasses.field(default_factory=dict)


def name_of(nodeid):
    """xdist appends the group to a test's id."""
    return re.sub(r"@[^\]]*$", "", nodeid)


class Journal:
    def __init__(self, path):
        self.path = Path(path)

    def append(self, outcome):
        with open(self.path, "a") as file:
            file.write(json.dumps(dataclasses.asdict(outcome)) + "\n")

    def outcomes(self):
        lines = self.path.read_text().splitlines() if self.path.exists() else []
        return [Outcome(**json.loads(line)) for line in lines]

    def passed(self):
        """The outcomes, by name, of those whose last attempt has passed."""
        last = {outcome.name: outcome for outcome in self.outcomes()}
        return {name: outcome for name, outcome in last.items() if outcome.passed}

    def ever_failed(self):
        return {outcome.name for outcome in self.outcomes() if not outcome.passed}


class JournalWriter:
    """A pytest plugin. A test passes if its setup, call, subtests and teardown do."""

    def __init__(self, journal):
        self.journal = journal
        self.reports = collections.defaultdict(list)

    # Outermost, because `Tally` changes the id of a subtest for the plugins within.
    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_logreport(self, report):
        self.reports[report.nodeid].append(report)
        # The crash of a worker is reported in no phase.
        if report.when not in ("setup", "call"):
            reports = self.reports.pop(report.nodeid)
            phases = [each for each in reports if not isinstance(each, pytest.SubtestReport)]
            outcome = Outcome(
                name_of(report.nodeid),
                passed=all(each.passed for each in reports) and any(each.when == "call" for each in phases),
                seconds=round(sum(each.duration for each in phases), 2),
                cases=len(reports) - len(phases) or 1,
                properties=dict(report.user_properties),
            )
            self.journal.append(outcome)
        return (yield)
