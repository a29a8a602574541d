"""Qualifies a release. The parts are independent: they run in any order, and on any machine that has the candidate.

  build         makes the candidate in target/qualification/candidate, with docker/release
  SUITE         runs the tests of one area, from all tiers, on the candidate: {suites}
  reproduce     compiles a clone in another directory, and compares the bytes
  soak [HOURS]  runs the soak with 32 apparent cores, by default for two hours
  page          writes the results into the handbook and compat-tests/README.md
  publish       makes target/qualified, if every part has passed on the candidate

Each part replaces its own result in compat-tests/qualification/results.
"""

import argparse
import datetime
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Sequence
from pathlib import Path

from harness import needs
from harness.plugin import TIERS
from harness.project import ROOT, TARGET, TESTS
from harness.rows import ROWS
from harness.types import JsonObject, StrPath, required
from packages.docker import running_engine
from qualification import evidence
from qualification.result import PARTS, RESULTS, SUITES, Result, missing_parts, read_results

# The code that the part `workspace` compiles and tests, without the simulators, which are tests themselves.
SOURCES = ("Cargo.*", ".cargo", "jute", "bench/src", "src", ":!src/sim", ":!src/handbook/pictures", ":!*.md")
# What the step `page` writes. Parts may run before these files are committed.
GENERATED = ("compat-tests/README.md", "src/handbook/testing.md", "src/handbook/pictures")
# These would make a test check less, or another server.
OVERRIDES = re.compile(
    "SERVER|MIX|JVMFLAGS|SUITE_ARGS|PYTEST_ADDOPTS|UPDATE_GOLDEN|(ZK|KAFKA|SOLR|HBASE|CURATOR)_VERSION"
    "|(SIM|FAULT|CRASH|DIFFERENTIAL|MALFORMED)_.*"
)


class Refusal(Exception):
    pass


def run(*command: StrPath, **variables: StrPath | None) -> None:
    environment = {key: value for key, value in (os.environ | variables).items() if value is not None}
    if subprocess.run(command, cwd=ROOT, env=environment).returncode != 0:
        raise Refusal(f"{' '.join(map(str, command))} has failed")


def output(*command: StrPath) -> str:
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()


def install(*wanted: str) -> None:
    unmet = [requirement for need in wanted for requirement in needs.unmet(need)]
    run(ROOT / ".ci/apt-install", *(package for requirement in unmet for package in requirement.packages))


def require_committed(*pathspecs: str) -> None:
    if changes := output("git", "status", "--porcelain", "--untracked-files=no", "--", *pathspecs):
        raise Refusal(f"a result names its commit, so commit these changes first:\n{changes}")


class Program:
    """The program from the candidate's archive, unpacked into a new directory."""

    def __init__(self, candidate: Path, directory: Path) -> None:
        if not (path := next(candidate.glob("*-linux-*.tar.gz"), None)):
            raise Refusal(f"{candidate} has no release: run `qualify build`, or copy a release there")
        with tarfile.open(path) as archive:
            content = required(archive.extractfile(f"{path.name.removesuffix('.tar.gz')}/bin/ferrokeeper")).read()
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        self.path = directory / "ferrokeeper"
        self.path.write_bytes(content)
        self.path.chmod(0o755)
        self.sha256 = hashlib.sha256(content).hexdigest()
        self.version = output(self.path, "--version")
        self.commit = required(re.search(r"\((\w+)", self.version))[1]


class Qualification:
    def __init__(self, target: Path, results: Path) -> None:
        self.directory = target / "qualification"
        self.candidate = self.directory / "candidate"
        self.qualified = target / "qualified"
        self.results = results
        self.chart = results / "soak.svg"

    def build(self) -> None:
        require_committed()
        for directory in (self.directory, self.qualified):
            shutil.rmtree(directory, ignore_errors=True)
        install("docker", "openssl", "dist")
        with running_engine() as engine:
            run(ROOT / "docker/release", self.candidate, **engine, IMAGE=None)

    def run_part(self, part: str, hours: float) -> None:
        if overrides := [name for name in os.environ if OVERRIDES.fullmatch(name)]:
            raise Refusal(f"unset {', '.join(overrides)}")
        require_committed(*(f":!{path}" for path in (RESULTS.relative_to(ROOT), *GENERATED)))
        program = Program(self.candidate, self.directory / part)
        result = self.new_result(part, program)
        # Written first as failed, so that an interrupted part has not passed.
        result.failures.append("interrupted")
        self.save(part, result)

        try:
            result.details = self.test(part, program, hours)
        except Refusal as refusal:
            result.failures[-1] = str(refusal).replace(f"{ROOT}/", "")
            self.save(part, result)
            raise
        result.failures.pop()
        result.passed = True
        self.save(part, result)

    def test(self, part: str, program: Program, hours: float) -> JsonObject:
        """Returns what the part has counted or measured."""
        if part == "reproduce":
            self.reproduce(program)
            return {}
        if part == "soak":
            return self.soak(program, hours)

        details = self.suite(program, SUITES[part])
        if part == "clients":
            # Tells a row that did not run from a row that is newer than the result.
            details["rows"] = dict.fromkeys(ROWS) | details.get("rows", {})
        return details

    def save(self, part: str, result: Result) -> None:
        result.write(self.results, part)
        # The part `workspace` checks that the table of clients agrees with this result, and may run before `page`.
        if part == "clients":
            evidence.README.write_text(evidence.readme({part: result}))

    def new_result(self, part: str, program: Program) -> Result:
        tests_other_sources = part == "workspace" and output(
            "git", "diff", "--name-only", program.commit, "--", *SOURCES
        )
        result = Result(
            commit=output("git", "rev-parse", "--short=10", "HEAD"),
            version=program.version,
            sha256=None if tests_other_sources else program.sha256,
            rustc=output("rustc", "--version").split()[1],
            machine=f"{os.cpu_count()} cores of {os.uname().machine}",
            date=str(datetime.date.today()),
        )
        if tests_other_sources:
            print(f"the sources have changed since {program.commit}, so this result will not count for the candidate")
        if (last := read_results(self.results).get(part)) and last.sha256 == result.sha256:
            result.failed_attempts = last.failed_attempts + (not last.passed)
            result.failures = last.failures
        return result

    def suite(self, program: Program, arguments: Sequence[str]) -> JsonObject:
        totals = program.path.with_name("totals.json")
        options = [*(f"--tier={tier}" for tier in TIERS), "--no-skips", f"--totals={totals}"]
        try:
            run(TESTS / "run", *options, *arguments, FERROKEEPER=program.path, RELEASE=self.candidate)
        except Refusal:
            if totals.exists() and (failed := json.loads(totals.read_text()).get("failed")):
                raise Refusal(f"these tests have failed: {', '.join(failed)}") from None
            raise
        return json.loads(totals.read_text())

    def reproduce(self, program: Program) -> None:
        install("dist")
        options = [word for data in self.candidate.glob("*.profdata") for word in ("--profile-data", data)]
        second = program.path.with_name("reproduced")
        with tempfile.TemporaryDirectory(prefix="ferrokeeper-clone-") as clone:
            run("git", "clone", "--quiet", "--no-checkout", ROOT, clone)
            run("git", "-C", clone, "checkout", "--quiet", "--detach", program.commit)
            no_caches = {"CARGO_TARGET_DIR": None, "CARGO_BUILD_BUILD_DIR": None, "CCACHE_DISABLE": "1"}
            run(f"{clone}/docker/compile", *options, second, **no_caches)
        run("cmp", program.path, second)

    def soak(self, program: Program, hours: float) -> JsonObject:
        directory = program.path.parent
        report_file = directory / "soak.json"
        chart = directory / self.chart.name
        try:
            run(TESTS / "soak", str(hours), directory, FERROKEEPER=program.path, CORES="32")
        except Refusal:
            if report_file.exists() and (failures := json.loads(report_file.read_text())["failures"]):
                raise Refusal(f"the soak has failed: {', '.join(failures)}") from None
            raise
        finally:
            if chart.exists():
                shutil.copy(chart, self.chart)

        report = json.loads(report_file.read_text())
        keys = ("hours", "cores", "client_threads", "operations_checked", "faults", "measures")
        return {key: report[key] for key in keys}

    def page(self) -> None:
        chart = f"pictures/{self.chart.name}"
        results = read_results(self.results)
        evidence.PAGE.write_text(evidence.page(results, chart))
        evidence.README.write_text(evidence.readme(results))
        if self.chart.exists():
            shutil.copy(self.chart, evidence.PAGE.parent / chart)

    def publish(self) -> None:
        shutil.rmtree(self.qualified, ignore_errors=True)
        program = Program(self.candidate, self.directory / "publish")
        results = read_results(self.results)
        if missing := missing_parts(results, program.sha256):
            raise Refusal(f"these parts have not passed on {program.version}: {', '.join(missing)}")
        run("env", f"--chdir={self.candidate}", "sha256sum", "--check", "--quiet", "SHA256SUMS")
        shutil.copytree(self.candidate, self.qualified)
        shutil.copy(self.chart, self.qualified)
        (self.qualified / evidence.PAGE.name).write_text(evidence.page(results, self.chart.name))
        print(f"qualified: {self.qualified}")


def main() -> None:
    qualification = Qualification(TARGET, RESULTS)
    steps = {"build": qualification.build, "page": qualification.page, "publish": qualification.publish}
    description = __doc__.format(suites=f"\n{'':16}{', '.join(SUITES)}")
    parser = argparse.ArgumentParser("qualify", description=description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("command", metavar="COMMAND", choices=[*steps, *PARTS])
    parser.add_argument("hours", metavar="HOURS", nargs="?", type=float, default=2)
    options = parser.parse_args()
    # The wrapper has set this for our own imports, and the suites of clients have modules of the same names.
    del os.environ["PYTHONPATH"]
    try:
        if options.command in steps:
            steps[options.command]()
        else:
            qualification.run_part(options.command, options.hours)
    except Refusal as refusal:
        sys.exit(f"qualify: {refusal}")


if __name__ == "__main__":
    main()
