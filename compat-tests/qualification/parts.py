"""Qualifies a release. Without a PART, runs all that has not passed yet, with the soak beside the tests:

  build       docker/release, with the training
  standard    these three run a tier on the program from the archive, and take arguments of pytest
  extended
  release
  reproduce   compiles a clone in another directory, and compares the bytes
  soak        for two hours, or for the hours that follow
  publish     makes target/qualified, if all of the above have passed

`page` writes the results so far into the handbook. `save` copies them, with the profile data, to
compat-tests/qualification/saved. Once that is committed, `resume` replaces `build` on another machine.
To begin anew, delete target/qualification.
"""

import argparse
import contextlib
import datetime
import hashlib
import json
import lzma
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import needs
from harness.journal import Journal, Outcome
from harness.plugin import TIERS
from harness.project import ROOT, TARGET, TESTS, lock
from packages.docker import running_engine
from qualification import evidence

SOAK_HOURS_MIN = 2
MACHINE = f"{os.cpu_count()} cores of {os.uname().machine}"
# What the release is made of. A test may be corrected between two parts, and the generated pages may change.
SOURCES = ("Cargo.*", ".cargo", "src", "jute", "bench/src", "bench/Cargo.toml", "docker")
SOURCES += tuple(f":!src/handbook/{name}" for name in ("testing.md", "performance.md", "pictures"))
SOURCES += (":!src/sim/src", ":!src/sim/tests")  # tests, which the program does not link
# These tests read the archive, the package and the image, whose bytes differ between builds of one program.
PACKAGE_TESTS = "packages/test_release.py::"
# These would make a test check less, or another server.
OVERRIDES = re.compile(
    "SERVER|MIX|JVMFLAGS|SUITE_ARGS|PYTEST_ADDOPTS|UPDATE_GOLDEN|(ZK|KAFKA|SOLR|HBASE|CURATOR)_VERSION"
    "|(SIM|FAULT|CRASH|DIFFERENTIAL|MALFORMED|OUTAGE)_.*"
)


class Refusal(Exception):
    pass


def run(*command, **variables):
    environment = {key: value for key, value in (os.environ | variables).items() if value is not None}
    if subprocess.run(command, cwd=ROOT, env=environment).returncode != 0:
        raise Refusal(f"{' '.join(map(str, command))} has failed")


def output(*command, cwd=ROOT):
    return subprocess.check_output(command, cwd=cwd, text=True).strip()


def sha256(path):
    return hashlib.sha256(path.read_bytes()).hexdigest()


def tests_of(*tiers):
    options = ["--collect-only", "-q", "-p", "no:cacheprovider", *(f"--tier={tier}" for tier in tiers)]
    return set(re.findall(r"^\S+\.py::.*", output(sys.executable, "-B", "-m", "pytest", *options, cwd=TESTS), re.M))


@contextlib.contextmanager
def clone_at(commit):
    with tempfile.TemporaryDirectory(prefix="ferrokeeper-clone-") as clone:
        run("git", "clone", "--quiet", "--no-checkout", ROOT, clone)
        run("git", "-C", clone, "checkout", "--quiet", "--detach", commit)
        yield Path(clone)


def have_sources_changed(commit):
    return bool(output("git", "diff", "--name-only", commit, "HEAD", "--", *SOURCES))


class Qualification:
    def __init__(self, target, tests_of=tests_of, saved=TESTS / "qualification/saved"):
        self.target = target
        self.saved = saved
        self.directory = target / "qualification"
        self.candidate = self.directory / "candidate"
        self.program = self.directory / "ferrokeeper"
        self.chart = self.directory / "soak.svg"
        self.journal = Journal(self.directory / "journal.jsonl")
        self.qualified = target / "qualified"
        self.tests_of = tests_of

    def missing(self):
        """The parts and tests that have yet to pass."""
        return ({"build", "reproduce", "soak"} | self.tests_of(*TIERS)) - self.journal.passed().keys()

    def built(self):
        """Describes the candidate. Refuses if the program or its sources have changed since the build."""
        if not (build := self.journal.passed().get("build")):
            raise Refusal("there is no candidate: run `qualify build`")
        facts = build.properties
        files = {name: sha256(self.directory / name) for name in facts["sha256"]}
        if files != facts["sha256"] or have_sources_changed(facts["commit"]):
            raise Refusal(f"the candidate or its sources have changed: delete {self.directory}, and begin anew")
        return facts

    @contextlib.contextmanager
    def recorded(self, name):
        """Enters a part in the journal, with the properties that the part adds to the yielded dictionary."""
        began, properties = time.monotonic(), {}
        try:
            yield properties
        except Refusal:
            self.journal.append(Outcome(name, passed=False))
            raise
        self.journal.append(Outcome(name, passed=True, seconds=time.monotonic() - began, properties=properties))

    def clear(self):
        for directory in (self.directory, self.qualified):
            shutil.rmtree(directory, ignore_errors=True)
        self.directory.mkdir(parents=True)

    def make_candidate(self, sources, *options):
        """Runs `docker/release` in the tree `sources`, and unpacks the program."""
        unmet = [requirement for need in ("docker", "openssl", "dist") for requirement in needs.unmet(need)]
        run(ROOT / ".ci/apt-install", *(package for requirement in unmet for package in requirement.packages))
        with running_engine() as engine:
            variables = engine | {"CARGO_TARGET_DIR": self.target, "IMAGE": None}
            run(sources / "docker/release", *options, self.candidate, **variables)
        [path] = self.candidate.glob("*-linux-*.tar.gz")
        with tarfile.open(path) as archive:
            program = archive.extractfile(f"{path.name.removesuffix('.tar.gz')}/bin/ferrokeeper")
            self.program.write_bytes(program.read())
        self.program.chmod(0o755)

    def checksums(self):
        files = [self.program, *self.candidate.iterdir()]
        return {str(file.relative_to(self.directory)): sha256(file) for file in files}

    def build(self):
        self.clear()
        commit = output("git", "rev-parse", "HEAD")
        with self.recorded("build") as properties:
            self.make_candidate(ROOT)
            properties |= {
                "commit": commit,
                "version": output(self.program, "--version"),
                "sha256": self.checksums(),
                "date": str(datetime.date.today()),
                "rustc": output("rustc", "--version").split()[1],
                "machine": MACHINE,
            }

    def save(self):
        self.built()
        shutil.rmtree(self.saved, ignore_errors=True)
        self.saved.mkdir()
        for file in filter(Path.exists, (self.journal.path, self.chart)):
            shutil.copy(file, self.saved)
        for data in self.candidate.glob("*.profdata"):
            (self.saved / f"{data.name}.xz").write_bytes(lzma.compress(data.read_bytes()))

    def resume(self):
        """Builds the saved candidate again, and takes over the saved results if the program has the same bytes."""
        saved = Journal(self.saved / self.journal.path.name)
        if "build" in self.journal.passed():
            raise Refusal(f"there is a candidate already: continue with it, or delete {self.directory}")
        if not (build := saved.passed().get("build")) or have_sources_changed(build.properties["commit"]):
            raise Refusal(f"{self.saved} has no results for these sources: run `qualify build`")
        self.clear()
        options = []
        for compressed in self.saved.glob("*.profdata.xz"):
            data = self.directory / compressed.stem
            data.write_bytes(lzma.decompress(compressed.read_bytes()))
            options += ["--profile-data", data]
        with clone_at(build.properties["commit"]) as clone:
            self.make_candidate(clone, *options)
        if sha256(self.program) != build.properties["sha256"][self.program.name]:
            rustc = build.properties["rustc"]
            raise Refusal(f"the program differs from the saved one: use Rust {rustc}, or run `qualify build`")
        for chart in self.saved.glob(self.chart.name):
            shutil.copy(chart, self.chart)
        for outcome in saved.outcomes():
            if outcome.name == "build":
                outcome.properties["sha256"] = self.checksums()
                if MACHINE not in outcome.properties["machine"].split(" and "):
                    outcome.properties["machine"] += f" and {MACHINE}"
            if not (outcome.passed and outcome.name.startswith(PACKAGE_TESTS)):
                self.journal.append(outcome)

    def tier(self, tier, *arguments):
        self.built()
        if self.tests_of(tier) - self.journal.passed().keys():
            options = ["--no-skips", f"--journal={self.journal.path}"]
            run(TESTS / "run", tier, *options, *arguments, FERROKEEPER=self.program, RELEASE=self.candidate)

    def reproduce(self):
        commit = self.built()["commit"]
        options = [word for data in self.candidate.glob("*.profdata") for word in ("--profile-data", data)]
        second = self.directory / "reproduced"
        with self.recorded("reproduce"), clone_at(commit) as clone:
            no_caches = {"CARGO_TARGET_DIR": None, "CARGO_BUILD_BUILD_DIR": None, "CCACHE_DISABLE": "1"}
            run(clone / "docker/compile", *options, second, **no_caches)
            run("cmp", self.program, second)

    def soak(self, hours=SOAK_HOURS_MIN):
        self.built()
        if float(hours) < SOAK_HOURS_MIN:
            raise Refusal(f"a release needs a soak of at least {SOAK_HOURS_MIN} hours")
        with lock("soak"), self.recorded("soak") as properties:
            run(TESTS / "soak", str(hours), self.directory, FERROKEEPER=self.program)
            properties |= json.loads((self.directory / "soak.json").read_text())

    def publish(self):
        self.built()
        if missing := sorted(self.missing()):
            raise Refusal(f"{len(missing)} parts or tests have not passed, such as {missing[0]}")
        shutil.rmtree(self.qualified, ignore_errors=True)
        shutil.copytree(self.candidate, self.qualified)
        shutil.copy(self.chart, self.qualified)
        (self.qualified / evidence.PAGE.name).write_text(evidence.page(self.journal, set(), self.chart.name))
        print(f"qualified: {self.qualified}")

    def page(self):
        self.built()
        chart = f"pictures/{self.chart.name}"
        missing = self.missing()
        evidence.PAGE.write_text(evidence.page(self.journal, missing, chart))
        if "soak" not in missing:
            shutil.copy(self.chart, evidence.PAGE.parent / chart)

    def run(self, part, *arguments):
        if part in TIERS:
            self.tier(part, *arguments)
        elif part in self.journal.passed():
            self.built()
            print(f"{part} has passed already")
        else:
            getattr(self, part)(*arguments)

    def run_all(self):
        self.run("build")
        with ThreadPoolExecutor() as pool:
            soak = pool.submit(self.run, "soak")
            try:
                for part in (*TIERS, "reproduce"):
                    self.run(part)
            except Refusal as refusal:
                print(f"qualify: {refusal}. Waiting for the soak, whose result still counts")
                raise
            soak.result()
        self.publish()


def check_conditions(journal, retries):
    if output("git", "status", "--porcelain", "--untracked-files=no"):
        raise Refusal("the tree has changes: commit them first")
    if overrides := [name for name in os.environ if OVERRIDES.fullmatch(name)]:
        raise Refusal(f"unset {', '.join(overrides)}")
    if (failed := journal.ever_failed() - journal.passed().keys() - {"build"}) and not retries:
        raise Refusal(f"{min(failed)} has failed. Find the cause, and then pass --retry")


def main():
    parts = ("build", *TIERS, "reproduce", "soak", "publish", "page", "save", "resume")
    parser = argparse.ArgumentParser("qualify", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--retry", action="store_true", help="continue after a failure, which the evidence then lists")
    parser.add_argument("part", metavar="PART", nargs="?", choices=parts)
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    # The wrapper has set this for our own imports, and the suites of clients have modules of the same names.
    del os.environ["PYTHONPATH"]
    qualification = Qualification(TARGET)
    try:
        if options.part not in ("page", "save"):
            check_conditions(qualification.journal, options.retry)
        if options.part:
            qualification.run(options.part, *options.arguments)
        else:
            qualification.run_all()
    except Refusal as refusal:
        sys.exit(f"qualify: no release: {refusal}")


if __name__ == "__main__":
    main()
