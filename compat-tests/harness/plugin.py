"""The pytest plugin: options, markers, fixtures, and the report."""

import collections
import json
import os
import random
import signal
from collections.abc import Callable, Generator, Iterator
from typing import cast

import pytest

pytest.register_assert_rewrite("clients", "ensemble", "operations", "packages", "protocol", "security", "workspace")

from harness import needs  # noqa: E402
from harness.costs import Costs, cpu_seconds  # noqa: E402
from harness.ensemble import Ensemble  # noqa: E402
from harness.project import IS_JAVA, SEED  # noqa: E402
from harness.rows import ROWS  # noqa: E402
from harness.sandbox import Sandbox  # noqa: E402
from harness.server import Server  # noqa: E402
from harness.types import JsonObject  # noqa: E402

# Every test is in exactly one tier: see `tier_of`.
TIERS = {
    "standard": "runs for everybody, without root",
    "quick": "runs in the gate, after the standard tier",
    "extended": "runs in the workflows for every change, but not in the gate",
    "release": "runs every night, and before a release",
}
# These markers keep a test out of the gate, unless the test names its tier.
COSTLY = {"slow", "java", "root", "docker", "tcpdump", "tracepoints", "micromamba"}
MARKERS = {
    **TIERS,
    "row(name)": "counts in this row of the table of clients in compat-tests/README.md",
    "output": "compares the output of commands with the README or the handbook",
    "seeded": "draws its inputs from SEED, which `explore` varies",
    "slow": "takes a minute or more, and so starts first",
    **{need: "needs " + ", ".join(each.what for each in wanted) for need, wanted in needs.NEEDS.items()},
    **{marker: f"needs the program of the Cargo package {package}" for marker, package in needs.PROGRAMS.items()},
}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=TIERS, action="append", help="default: all but release")
    parser.addoption("--row", choices=ROWS, help="one row of the table of clients in README.md, from any tier")
    parser.addoption("--renew-output", action="store_true", help="the tests marked `output` rewrite stale pages")
    parser.addoption("--no-skips", action="store_true", help="a skipped test fails")
    parser.addoption("--totals", metavar="FILE", help="writes the number of cases, the failed ones, and the records")
    parser.addoption("--missing-packages", metavar="FILE", help="with --collect-only: lists what Debian must install")
    parser.addoption("--cargo-packages", metavar="FILE", help="with --collect-only: lists what Cargo must build")


def pytest_configure(config: pytest.Config) -> None:
    if IS_JAVA and (row := config.getoption("row")) and not ROWS[row].runs_against_java:
        raise pytest.UsageError(f"the row {row} chooses its own servers: unset SERVER")
    for name, description in MARKERS.items():
        config.addinivalue_line("markers", f"{name}: {description}")
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Tally(config))
        config.pluginmanager.register(Costs())
    # Closes the sandboxes, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def pytest_report_header() -> str:
    return f"SEED={SEED}"


# -- selection --


def tier_of(item: pytest.Item) -> str:
    """A test's own markers override those of its module. If its parameters name several tiers, the last tier counts."""
    for node in item.iter_parents():
        marked = {marker.name for marker in node.own_markers}
        if tiers := [tier for tier in TIERS if tier in marked]:
            return tiers[-1]
    return "extended" if any(marker.name in COSTLY for marker in item.iter_markers()) else "quick"


def row_of(item: pytest.Item) -> str | None:
    marker = item.get_closest_marker("row")
    return marker.args[0] if marker else None


def unmet_needs(item: pytest.Item) -> list[needs.Requirement]:
    wanted = {marker.name for marker in item.iter_markers()} | ({"java"} if IS_JAVA else set())
    return [requirement for need in sorted(wanted & needs.NEEDS.keys()) for requirement in needs.unmet(need)]


@pytest.hookimpl(trylast=True)  # after -k and -m
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tiers = config.getoption("tier") or TIERS.keys() - {"release"}
    row = config.getoption("row")
    is_selected = lambda item: row_of(item) == row if row else tier_of(item) in tiers
    if config.getoption("renew_output"):
        is_selected = lambda item: item.get_closest_marker("output")
    others = [item for item in items if not is_selected(item)]
    items[:] = filter(is_selected, items)
    if others and not items and not row:
        raise pytest.UsageError(f"these tests are in another tier: use `run {tier_of(others[0])} ...`")
    # Without Java's servers and clients, a run that passes would say nothing about compatibility.
    if (IS_JAVA or any(item.get_closest_marker("java") for item in items)) and (unmet := needs.unmet("java")):
        missing = " and ".join(each.what for each in unmet)
        advice = "unset SERVER, and pass -m 'not java'" if IS_JAVA else "pass -m 'not java'"
        raise pytest.UsageError(f"these tests need {missing} on the PATH. To leave them out, {advice}")
    config.hook.pytest_deselected(items=others)
    items.sort(key=lambda item: not item.get_closest_marker("slow"))


def pytest_collection_finish(session: pytest.Session) -> None:
    if file := session.config.getoption("missing_packages"):
        packages = {name for item in session.items for need in unmet_needs(item) for name in need.packages}
        with open(file, "w") as output:
            output.writelines(f"{name}\n" for name in sorted(packages))
    if file := session.config.getoption("cargo_packages"):
        markers = {marker.name for item in session.items for marker in item.iter_markers()}
        with open(file, "w") as output:
            output.writelines(f"{package}\n" for marker, package in needs.PROGRAMS.items() if marker in markers)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if unmet := unmet_needs(item):
        pytest.skip("needs " + ", ".join(requirement.what for requirement in unmet))


# -- fixtures --


@pytest.fixture(autouse=True)
def repeatable_random() -> None:
    """A test draws the same numbers, whichever tests its worker has run before."""
    random.seed(SEED)


def open_sandbox(request: pytest.FixtureRequest) -> Iterator[Sandbox]:
    with Sandbox(os.path.basename(request.node.name)) as sandbox:
        yield sandbox


@pytest.fixture
def sandbox(request: pytest.FixtureRequest) -> Iterator[Sandbox]:
    """The test's directory, which owns the processes that the test starts."""
    yield from open_sandbox(request)


@pytest.fixture(scope="module")
def module_sandbox(request: pytest.FixtureRequest) -> Iterator[Sandbox]:
    """A sandbox for what the tests of a module share. Give those tests one `xdist_group`, or each worker has its own."""
    yield from open_sandbox(request)


@pytest.fixture
def start_server(sandbox: Sandbox) -> Callable[..., Server]:
    """start_server(settings, kind, ...) returns a standalone server that serves."""
    return sandbox.server


@pytest.fixture
def start_ensemble(sandbox: Sandbox) -> Callable[..., Ensemble]:
    """start_ensemble(kinds, observers, settings, ...) returns an ensemble that serves."""
    return sandbox.ensemble


@pytest.fixture
def describe_row(record_property: Callable[[str, object], None]) -> Callable[..., None]:
    """describe_row(version, left_out) records what the test's row runs, and how many of upstream's cases it omits.

    `declared=N` counts further cases, which show a difference that compatibility.md declares.
    """
    return lambda version, left_out=0, **more: record_property("row", {"version": version, "left_out": left_out} | more)


# -- report --

CPU_AT_START = pytest.StashKey[float]()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> None:
    item.stash[CPU_AT_START] = cpu_seconds()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    report.row = row_of(item)  # ty: ignore[missing-attribute]  # xdist passes additional attributes on to `Tally`.
    if report.when == "teardown":
        report.user_properties.append(("cpu_seconds", round(cpu_seconds() - item.stash[CPU_AT_START], 2)))
    if report.skipped and item.config.getoption("no_skips"):
        report.outcome, report.longrepr = "failed", f"no test may be skipped in this run. {skip_reason(report)}"
    elif report.failed:
        for sandbox in Sandbox.open:
            tails = "" if sandbox.keep else sandbox.log_tails()
            report.sections.append(("logs and data", f"{tails}\n\nkept in {sandbox.path}"))
            sandbox.keep = True
    return report


def skip_reason(report: pytest.TestReport) -> str:
    _file, _line, reason = cast(tuple[str, int, str], report.longrepr)
    return reason


class Tally:
    """Counts tests and subtests alike, and ends the output with "N passed, N failed"."""

    def __init__(self, config: pytest.Config) -> None:
        self.config = config
        self.counts = collections.Counter[str]()
        self.parents: set[str] = set()
        self.skips: list[str] = []
        self.failed: list[str] = []
        # From `record_property`: the sum of each count, and the last of each text.
        self.recorded: JsonObject = {}
        self.rows: dict[str, JsonObject] = collections.defaultdict(lambda: {"passed": 0})

    def count(self, report: pytest.TestReport) -> None:
        self.counts[report.outcome] += 1
        if report.passed and report.row:
            self.rows[report.row]["passed"] += 1

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> Generator[None]:
        nodeid = report.nodeid
        if isinstance(report, pytest.SubtestReport):
            self.parents.add(nodeid)
            self.count(report)
            # JUnit XML has one element for each node id.
            report.nodeid = f"{nodeid}[{report.context.msg}]"
        elif not report.passed or (report.when == "call" and nodeid not in self.parents):
            self.count(report)
        if report.when == "teardown":
            for name, value in report.user_properties:
                if isinstance(value, int):
                    self.recorded[name] = self.recorded.get(name, 0) + value
                elif isinstance(value, str):
                    self.recorded[name] = value
                elif name == "row" and report.row and isinstance(value, dict):
                    self.rows[report.row] |= value
        if report.failed:
            self.failed.append(report.nodeid)
        if report.skipped:
            self.skips.append(f"SKIPPED {report.nodeid}: {skip_reason(report).removeprefix('Skipped: ')}")
        try:
            return (yield)
        finally:
            report.nodeid = nodeid

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self.counts["failed"] += report.failed

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if file := self.config.getoption("totals"):
            rows = {"rows": dict(sorted(self.rows.items()))} if self.rows else {}
            failed = {"failed": self.failed} if self.failed else {}
            with open(file, "w") as output:
                json.dump({"cases": self.counts["passed"], **self.recorded, **rows, **failed}, output)
        if session.exitstatus == pytest.ExitCode.OK and not self.config.option.collectonly:
            if self.counts["failed"] or not self.counts["passed"]:
                session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_unconfigure(self) -> None:
        if self.counts.total():
            print(*self.skips, f"{self.counts['passed']} passed, {self.counts['failed']} failed", sep="\n")
