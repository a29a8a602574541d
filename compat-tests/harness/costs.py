"""Reports where the minutes of a run go."""

import collections
import os
from typing import cast

import pytest

# Cheaper parts are not listed.
LISTED_FROM_S = 30


def cpu_seconds() -> float:
    """The CPU time of this process, and of those descendants that have ended and were waited for."""
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


class Costs:
    """A pytest plugin that sums the time of the tests in each directory."""

    def __init__(self) -> None:
        self.elapsed = collections.defaultdict[str, float](float)
        self.cpu = collections.defaultdict[str, float](float)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not isinstance(report, pytest.SubtestReport):
            directory = os.path.dirname(report.fspath)
            self.elapsed[directory] += report.duration
            self.cpu[directory] += cast(float, dict(report.user_properties).get("cpu_seconds", 0))

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        rows = [(name, seconds, self.cpu[name]) for name, seconds in self.elapsed.items()]
        rows.sort(key=lambda row: row[1], reverse=True)
        rows.append(("all", sum(self.elapsed.values()), sum(self.cpu.values())))
        if listed := [row for row in rows if row[1] >= LISTED_FROM_S]:
            terminalreporter.section("minutes, summed over the workers")
            for name, elapsed, cpu in listed:
                terminalreporter.line(f"{elapsed / 60:6.1f} elapsed {cpu / 60:6.1f} CPU   {name}")
