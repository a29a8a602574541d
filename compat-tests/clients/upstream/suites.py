"""Runs the JUnit tests that a Java project publishes in its `tests` jars, with a process for each embedded server.

A suite's text file sorts every test class into a section, which is one of RUN or a reason for leaving it out.
A line `Class#method` overrides the line of its class. SUITE_ARGS is a regular expression that selects by `Class#method`.

Below each declared difference, an indented line `fails at FILE:LINE with MESSAGE` names the only failure that is accepted:
the stack trace must have that line of the test, and the exception's message must contain that text.
"""

import collections
import concurrent.futures
import hashlib
import os
import re
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from harness import cases, java
from harness.needs import UNSHARE
from harness.project import FERROKEEPER, IS_JAVA, KIND, cached
from harness.sandbox import Sandbox
from harness.server import MAIN_CLASS, class_archive
from harness.types import Command, Word, required

HERE = Path(__file__).parent
EMBEDDED = HERE.parent / "embedded/src/main"
JUNIT = ("org.junit.jupiter:junit-jupiter:6.1.3", "org.junit.platform:junit-platform-launcher:6.1.3")

# Cases that fail at times by a race inside the test, and are retried. The file names the race.
RACY = "race in the test"
# Classes that would take too long in one JVM.
APART = "run each method apart"
# The classes of `[standard]` are in the row too.
RUN = ("run", APART, "standard", RACY)
# Cases that show a difference which compatibility.md declares. They must fail against Ferrokeeper, and pass against Java.
DECLARED = "declared difference"
# The same for a difference that a quick restart hides. No server starts while a leader is still without its quorum.
DECLARED_IF_SLOW = "declared difference if servers start slowly"
DIFFERENCES = (DECLARED, DECLARED_IF_SLOW)
REASONS = ("needs no server", "uses the server's objects", "fails with Java too")
LEFT_OUT_BY_OUTCOME = {"offline": "needs no server", "skipped": "disabled upstream"}

# The suites mostly sleep.
JVMS_AT_ONCE = 4 * required(os.cpu_count())
# A case that takes this long hangs.
HANG = "10m"
# The tests choose their own ports, and some connect to the machine's name.
ISOLATED = (*UNSHARE, "--uts", "sh", "-c", 'hostname localhost && ip link set lo up && exec "$@"', "sh")
# Java registers its x509 provider only for a secure port. Tests of a unified port rely on an earlier test in the same JVM for that.
UNIFIED_PORT = (
    "[[ $* = *client.portUnification=true* ]] && "
    "provider=-Dzookeeper.authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider"
)
OPENED = ("java.lang", "java.math", "java.net", "java.text", "java.util", "java.util.concurrent", "sun.nio.ch")


class Method(NamedTuple):
    type: str
    name: str

    @property
    def entry(self) -> str:
        """The class as a suite's file names it. ZooKeeper has classes of one name in two packages."""
        return re.sub(r"^org\.apache\.(zookeeper|curator(\.[a-z]+)*)\.", "", self.type)

    def __str__(self) -> str:
        return f"{self.entry}#{self.name}"


class Report(NamedTuple):
    """A line of the runner's results. The method is empty for the class itself."""

    method: str
    case: str
    outcome: str
    details: str


class DeclaredFailure(NamedTuple):
    """How an upstream test fails because of a declared difference."""

    place: str
    message: str

    def matches(self, report: Report) -> bool:
        exception, _, trace = report.details.partition("\\n")
        return report.outcome == "failed" and self.message in exception and f"({self.place})" in trace


def declared_failures(path: Path) -> dict[str, DeclaredFailure]:
    """Maps each class or method in a suite's file to the failure that is declared below it."""
    found = re.findall(r"^(\S+)\n +fails at (\S+) with (.+)$", path.read_text(), re.M)
    return {entry: DeclaredFailure(place, message) for entry, place, message in found}


def sections(path: Path) -> dict[str, str]:
    """Maps each class or method in a suite's file to its section, in the file's order."""
    found, section = {}, None
    for line in path.read_text().splitlines():
        entry = re.sub(r"(^|\s)#.*", "", line).strip()
        if entry.startswith("["):
            section = entry.strip("[]")
            assert section in (*RUN, *DIFFERENCES, *REASONS), f"{path}: unknown section {entry}"
        elif entry and not entry.startswith("fails at "):
            assert entry not in found, f"{path}: {entry} is listed twice"
            found[entry] = section
    return found


def sort(methods: Sequence[Method], listed: Mapping[str, str]) -> dict[Method, str]:
    """Maps each method to its section. Fails unless the list and the jars name the same classes."""
    types = {method.entry for method in methods}
    assert len(types) == len({method.type for method in methods}), "two classes have one name"
    assert not (unsorted := types - listed.keys()), f"put these classes into a section: {sorted(unsorted)}"
    assert not (gone := listed.keys() - types - set(map(str, methods))), f"the jars lack these: {sorted(gone)}"
    return {method: listed.get(str(method), listed[method.entry]) for method in methods}


class Suite:
    def __init__(
        self, sandbox: Sandbox, name: str, jars: Sequence[str], flags: Sequence[str] = (), sources: Path | None = None
    ) -> None:
        """`name` is that of the text file, and of a directory with more stand-ins. The tests see `sources` as ./src."""
        self.sandbox = sandbox
        self.sources = sources
        self.classpath = ":".join([str(compile_stand_ins(name, jars)), str(EMBEDDED / "resources"), *jars])
        program = java_server(sandbox, jars) if IS_JAVA else FERROKEEPER
        self.flags = [java.logging_flag(sandbox.path), f"-Dferrokeeper.program={program}", *flags]
        listed = sections(HERE / f"{name}.txt")
        self.failures = declared_failures(HERE / f"{name}.txt")
        self.order = list(listed)
        self.sections = sort(self.discover(jar for jar in jars if jar.endswith("-tests.jar")), listed)

    def java(self, *arguments: Word, flags: Sequence[str] = ()) -> Command:
        opened = (f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in OPENED)
        options = ["-Xmx1g", *java.SHORT_JVM, "-ea", "-XX:-UsePerfData", *opened, *self.flags, *flags]
        return ["java", *options, "-cp", self.classpath, "Runner", *arguments]

    def discover(self, jars: Iterable[str]) -> list[Method]:
        found = self.sandbox.path / "methods.tsv"
        self.sandbox.run(self.java("list", found, *jars))
        return sorted({Method(*line.split("\t")) for line in found.read_text().splitlines()})

    def select(self, *wanted: str) -> list[Method]:
        """The methods of these sections that SUITE_ARGS selects."""
        pattern = " ".join(cases.SUITE_ARGS)
        return [each for each, section in self.sections.items() if section in wanted and re.search(pattern, str(each))]

    def run_standard(self) -> list[cases.Case]:
        return counted(self.run(self.select("standard"), jvms_at_once=1, wrapper=[]).values())

    def report_row(self, subtests: pytest.Subtests, describe_row: Callable[..., None], version: str) -> None:
        """Runs all that can run, each class in its own network."""
        results = self.run(self.select(*RUN, *DIFFERENCES), JVMS_AT_ONCE, ISOLATED)
        if IS_JAVA:
            # The tests expect a server to start at once. Beside other classes, a JVM can take longer than their timeouts.
            failed = [method for method, case in results.items() if case.outcome == "failed"]
            print(f"run again, one class at a time: {', '.join(map(str, failed))}")
            results |= self.run(failed, 1, ISOLATED, suffix="-alone")

        declared = [] if IS_JAVA else [results.pop(method) for method in self.select(*DIFFERENCES)]
        unexpected = [case for case in declared if case.outcome != "declared"]

        left_out = collections.Counter(section for section in self.sections.values() if section in REASONS)
        left_out.update(filter(None, (LEFT_OUT_BY_OUTCOME.get(case.outcome) for case in results.values())))
        print(f"left out: {dict(left_out)}; declared differences: {len(declared)}")
        describe_row(version, left_out=left_out.total(), declared=len(declared))
        cases.report(subtests, counted(results.values()) + unexpected)

    def run(
        self, methods: Sequence[Method], jvms_at_once: int, wrapper: Command, suffix: str = ""
    ) -> dict[Method, cases.Case]:
        """Maps each method to its result. Each class gets a JVM, because tests leave static fields and properties behind."""
        groups = collections.defaultdict(list)
        for method in sorted(methods, key=lambda method: self.order.index(method.entry)):
            # A declared difference fails, and may leave its servers running.
            is_apart = self.sections[method] in (APART, *DIFFERENCES)
            groups[f"{method.entry}.{method.name}" if is_apart else method.entry].append(method)
        with concurrent.futures.ThreadPoolExecutor(jvms_at_once) as pool:
            results = pool.map(lambda name: self.run_jvm(name + suffix, groups[name], wrapper), groups)
            return {method: case for of_jvm in results for method, case in of_jvm.items()}

    def run_jvm(self, name: str, methods: Sequence[Method], wrapper: Command) -> dict[Method, cases.Case]:
        directory = self.sandbox.directory(name)
        if self.sources:
            (directory / "src").symlink_to(self.sources)
        results = directory / "results.tsv"
        results.touch()

        racy = ",".join(method.name for method in methods if self.sections[method] == RACY)
        flags = [f"-Djava.io.tmpdir={directory}", f"-Dracy={racy}", f"-Djunit.jupiter.execution.timeout.default={HANG}"]
        if "SSL" in name:
            # They generate many RSA keys, which is slow without the optimising compiler.
            flags.append("-XX:TieredStopAtLevel=4")
        if self.sections[methods[0]] == DECLARED_IF_SLOW:
            flags.append("-DstartsSlowly=true")
        command = self.java("run", results, methods[0].type, *(method.name for method in methods), flags=flags)
        status = self.sandbox.spawn([*wrapper, *command], log=name, cwd=directory).wait()

        # A server that the test has not stopped leaves 64 MiB behind.
        for ballast in directory.rglob("ballast"):
            ballast.unlink()

        reports = [Report(*line.split("\t")) for line in results.read_text().splitlines()]
        if status != 0:
            reports.append(Report("", name, "failed", f"the JVM has exited with status {status}"))
        for report in reports:
            if report.outcome == "retried":
                print(f"retried: {name}#{report.case}")
        return {method: self.judge(method, reports) for method in methods}

    def judge(self, method: Method, reports: list[Report]) -> cases.Case:
        if IS_JAVA or self.sections[method] not in DIFFERENCES:
            return result_of(method, reports)
        return result_of_difference(method, reports, self.failures.get(str(method)) or self.failures.get(method.entry))


def result_of(method: Method, reports: Iterable[Report]) -> cases.Case:
    """Sums up the cases of a method, which has several if it has parameters. A failure of the class counts for each method."""
    own = [report for report in reports if report.method in (method.name, "")]
    if failures := [f"{report.case}: {report.details}" for report in own if report.outcome == "failed"]:
        return cases.Case(str(method), "failed", "\n".join(failures).replace("\\n", "\n"))
    for outcome in ("passed", *LEFT_OUT_BY_OUTCOME):
        if any(report.outcome == outcome for report in own):
            return cases.Case(str(method), outcome)
    return cases.Case(str(method), "failed", "did not run")


def result_of_difference(method: Method, reports: list[Report], failure: DeclaredFailure | None) -> cases.Case:
    """The outcome is "declared" if each case of the method has failed as declared, and otherwise "failed".

    Such a method has a JVM of its own, so all reports are about it.
    """
    if failure and reports and all(map(failure.matches, reports)):
        return cases.Case(str(method), "declared")
    expected = f"a failure at {failure.place} with {failure.message!r}" if failure else "a line `fails at` in the list"
    found = "\n".join(f"{report.case}: {report.outcome} {report.details}" for report in reports) or "no case"
    return cases.Case(str(method), "failed", f"expected {expected}, but found:\n{found}".replace("\\n", "\n"))


def counted(results: Iterable[cases.Case]) -> list[cases.Case]:
    """A pass counts only if the case has had a session, or has sent a four-letter command or an HTTP request."""
    return [case for case in results if case.outcome in ("passed", "failed")]


def compile_stand_ins(name: str, jars: Sequence[str]) -> Path:
    sources = sorted([*EMBEDDED.rglob("*.java"), HERE / "Runner.java", *(HERE / name).rglob("*.java")])
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sources)).hexdigest()

    def fill(directory: Path) -> None:
        subprocess.run(["javac", "-proc:none", "-d", directory, "-cp", ":".join(jars), *sources], check=True)
        if (directory / "standin/Patch.class").exists():
            subprocess.run(["java", "-cp", ":".join([str(directory), *jars]), "standin.Patch", directory], check=True)

    return cached(f"upstream-{name}", (digest, jars), fill)


def java_server(sandbox: Sandbox, jars: Sequence[str]) -> Path:
    """A script that takes the arguments of `ferrokeeper server`, and starts Java's server with the tests' libraries."""
    archive = f"-XX:SharedArchiveFile={class_archive(KIND, admin=True)}"
    options = " ".join([*java.TEST_JVM, archive, "-XX:-UsePerfData", java.logging_flag(sandbox.path)])
    libraries = (jar for jar in jars if not jar.endswith("-tests.jar"))
    classpath = ":".join([java.classpath(KIND, admin=True), *libraries])
    arguments = f'{options} $provider "${{@:2:$#-2}}" -cp {classpath} {MAIN_CLASS} "${{@: -1}}"'
    script = sandbox.path / "java-server"
    script.write_text(f"#!/usr/bin/env bash\n{UNIFIED_PORT}\nexec java {arguments}\n")
    script.chmod(0o755)
    return script
