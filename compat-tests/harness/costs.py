"""Reports where the minutes of a run go."""

import collections
import os

import pytest

# Cheaper parts are not listed.
LISTED_FROM_S = 30


def cpu_seconds():
    """The CPU time of this process, and of those descendants that have ended and were waited for."""
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


class Costs:
    """A pytest plugin that sums the time of the tests in each directory."""

    def __init__(self):
        self.elapsed = collections.Counter()
        self.cpu = collections.Counter()

    def pytest_runtest_logreport(self, report):
        if not isinstance(report, pytest.SubtestReport):
            directory = os.path.dirname(report.fspath)
            self.elapsed[directory] += report.duration
            self.cpu[directory] += dict(report.user_properties).get("cpu_seconds", 0)

    def pytest_terminal_summary(self, terminalreporter):
        rows = [(name, seconds, self.cpu[name]) for name, seconds in self.elapsed.most_common()]
        rows.append(("all", self.elapsed.total(), self.cpu.total()))
        if listed := [row for row in rows if row[1] >= LISTED_FROM_S]:
            terminalreporter.section("minutes, summed over the workers")
            for name, elapsed, cpu in listed:
                terminalreporter.line(f"{elapsed / 60:6.1f} elapsed {cpu / 60:6.1f} CPU   {name}")
