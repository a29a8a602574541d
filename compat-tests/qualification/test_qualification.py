"""The qualification makes no release unless every part has passed on one program. The candidate here is a stand-in."""

import json
import os
import re
import subprocess
import sys
import tarfile

import pytest

from harness.plugin import TIERS
from harness.project import ROOT, TESTS
from qualification import evidence, parts
from qualification.parts import Qualification, Refusal
from qualification.result import PARTS, RESULTS, SUITES, read_results

DRIFT = {"unit": "MiB", "members": {"1": {"early": 30, "late": 31, "allowed": 34}}}
SOAK = {
    "hours": 2.0,
    "cores": 32,
    "client_threads": 16,
    "operations_checked": 5,
    "faults": {"kill": 3},
    "measures": {"memory": DRIFT},
}


class Project(Qualification):
    """A Git repository whose program is a shell script, and whose parts pass unless `error` is set."""

    error = None

    def commit(self, name):
        path = parts.ROOT / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(name)
        parts.run("git", "add", name)
        parts.run("git", "-c", "user.name=test", "-c", "user.email=test", "commit", "--no-gpg-sign", "-qm", name)
        self.head = parts.output("git", "rev-parse", "--short=10", "HEAD")

    def build(self):
        self.candidate.mkdir(parents=True, exist_ok=True)
        script = self.directory / "script"
        script.write_text(f"#!/bin/sh\necho 'ferrokeeper 9.0.0 ({self.head}, 2030-01-01)'\n")
        with tarfile.open(self.candidate / "f-linux-x.tar.gz", "w:gz") as archive:
            archive.add(script, "f-linux-x/bin/ferrokeeper")
        (self.candidate / "f.deb").touch()
        subprocess.run("sha256sum f* > SHA256SUMS", shell=True, cwd=self.candidate, check=True)

    def suite(self, *_):
        if self.error:
            raise self.error
        return {"cases": 7, "faults": 1234, "rows": {"kazoo": {"passed": 5, "version": "2.0", "left_out": 1}}}

    reproduce = suite

    def soak(self, *_):
        self.suite()
        self.chart.touch()
        return SOAK

    def run_parts(self, *names):
        for name in names:
            self.run_part(name, hours=2)

    def assert_qualified(self):
        self.publish()
        page = (self.qualified / "testing.md").read_text()
        assert "is qualified:" in page
        return page

    def assert_not_qualified(self, missing):
        with pytest.raises(Refusal, match=f": {', '.join(missing)}$"):
            self.publish()
        assert not self.qualified.exists()
        assert "These results qualify no program" in evidence.page(read_results(self.results), "chart")


@pytest.fixture
def project(tmp_path, monkeypatch):
    for name in filter(parts.OVERRIDES.fullmatch, list(os.environ)):
        monkeypatch.delenv(name)
    monkeypatch.setattr(parts, "ROOT", tmp_path)
    monkeypatch.setattr(parts, "RESULTS", tmp_path / "results")
    monkeypatch.setattr(evidence, "README", tmp_path / "README.md")
    evidence.README.write_text(evidence.START + evidence.END)
    parts.RESULTS.mkdir()
    parts.run("git", "init", "--quiet")
    project = Project(tmp_path / "target", parts.RESULTS)
    project.commit("src/main.rs")
    project.build()
    project.run_parts(*PARTS)
    return project


@pytest.mark.parametrize("part", ["clients", "reproduce", "soak"])
def test_failed_or_interrupted_part_has_not_passed(project, part):
    project.assert_qualified()
    for error in (KeyboardInterrupt(), Refusal("test_lock has failed")):
        project.error = error
        with pytest.raises(type(error)):
            project.run_parts(part)
        project.assert_not_qualified([part])
    project.error = None
    project.run_parts(part)
    assert f"| {part} | passed at attempt 3 |" in project.assert_qualified()
    assert read_results(project.results)[part].failures == ["interrupted", "test_lock has failed"]


def test_failed_soak_leaves_its_reasons_and_its_chart(project, monkeypatch):
    monkeypatch.setattr(parts, "TESTS", parts.ROOT)
    monkeypatch.setattr(Project, "soak", Qualification.soak)
    report = json.dumps({"failures": ["drift in the memory of member 2"]})
    script = parts.TESTS / "soak"
    script.write_text(f"#!/bin/sh\necho '{report}' > $2/soak.json\necho rising > $2/soak.svg\nexit 1\n")
    script.chmod(0o755)

    with pytest.raises(Refusal):
        project.run_parts("soak")

    assert read_results(project.results)["soak"].failures == ["the soak has failed: drift in the memory of member 2"]
    assert project.chart.read_text() == "rising\n"


def test_release_needs_every_part(project):
    (project.results / "security.json").unlink()
    project.assert_not_qualified(["security"])


def test_corrected_page_keeps_all_results(project):
    built = project.head
    project.commit("src/handbook/known-issues.md")
    project.run_parts("workspace")
    page = project.assert_qualified()
    assert f"| workspace | passed | {project.head} |" in page
    assert f"| clients | passed | {built} |" in page
    assert "| 7 cases, 1,234 faults |" in page
    assert "| memory (MiB) | 1 | 30 | 31 | 34 |" in page
    assert "has 32 cores, and so ran 16 threads" in " ".join(page.split())


def test_results_do_not_count_for_another_program(project):
    project.commit("src/repair.rs")
    project.build()
    project.run_parts(PARTS[0])
    project.assert_not_qualified(PARTS[1:])
    project.run_parts(*PARTS[1:])
    project.assert_qualified()


def test_unit_tests_of_other_sources_do_not_count(project):
    project.commit("src/repair.rs")
    project.run_parts("workspace", "clients")
    project.assert_not_qualified(["workspace"])


def test_changed_file_of_the_candidate_is_not_published(project):
    (project.candidate / "f.deb").write_text("another package")
    with pytest.raises(Refusal, match="sha256sum"):
        project.publish()
    assert not project.qualified.exists()


def test_readme_shows_only_cases_that_have_passed(project):
    readme = evidence.README.read_text()
    assert "| Kazoo | 2.0 | upstream's | 5 (1 more left out) |" in readme
    assert "| Curator |  | ours | **not run** |" in readme
    project.error = Refusal
    with pytest.raises(Refusal):
        project.run_parts("clients")
    readme = evidence.README.read_text()
    assert "failed or were interrupted" in readme and "| Kazoo |" not in readme


def test_readme_agrees_with_the_results():
    assert evidence.README.read_text() == evidence.readme(read_results(RESULTS)), "run `compat-tests/qualify page`"


def matrix(workflow, key):
    text = (ROOT / ".github/workflows" / workflow).read_text()
    return re.search(rf"^ +{key}: \[(.*)\]$", text, re.M)[1].split(", ")


def collect(tiers, *arguments):
    options = ["--collect-only", "-q", "-p", "no:cacheprovider", *(f"--tier={tier}" for tier in tiers)]
    listed = subprocess.check_output([sys.executable, "-m", "pytest", *options, *arguments], cwd=TESTS, text=True)
    return re.findall(r"^\S+\.py::.*", listed, re.M)


@pytest.mark.extended
@pytest.mark.java
def test_each_test_is_in_one_part():
    in_parts = [test for arguments in SUITES.values() for test in collect(TIERS, *arguments)]
    assert in_parts and sorted(in_parts) == sorted(collect(TIERS))


@pytest.mark.extended
@pytest.mark.java
def test_workflows_leave_nothing_out():
    assert matrix("release.yml", "part") == list(PARTS)
    for workflow, tier in (("test.yml", "extended"), ("nightly.yml", "release")):
        directories = " ".join(matrix(workflow, "directories")).split()
        assert set(directories) == {test.partition("/")[0] for test in collect([tier])}


SUITE = """
import pytest

@pytest.mark.parametrize("faults", [3, 4])
def test_counts(subtests, record_property, faults):
    record_property("faults", faults)
    record_property("previous_version", "0.1")
    for case in "ab":
        with subtests.test(case):
            pass
"""


def test_totals_add_up_cases_and_recorded_numbers(sandbox):
    totals = run_for_totals(sandbox, SUITE)
    assert (totals["cases"], totals["faults"], totals["previous_version"]) == (4, 7, "0.1")


SUITE_WITH_ROW = """
import pytest

@pytest.mark.release
@pytest.mark.parametrize("shard", [1, 2])
@pytest.mark.parametrize("tls", [pytest.param(False, marks=pytest.mark.row("kazoo")), True])
def test_suite(subtests, describe_row, shard, tls):
    describe_row("2.0", left_out=1)
    for case in "abc":
        with subtests.test(case):
            if case == "c":
                pytest.skip()
"""


@pytest.mark.parametrize(("selection", "cases"), [("--tier=release", 8), ("--row=kazoo", 4)])
def test_row_counts_neither_repeated_nor_skipped_cases(sandbox, selection, cases):
    totals = run_for_totals(sandbox, SUITE_WITH_ROW, selection)
    assert totals == {"cases": cases, "rows": {"kazoo": {"passed": 4, "version": "2.0", "left_out": 1}}}


def run_for_totals(sandbox, suite, *arguments):
    (sandbox.path / "test_a.py").write_text(suite)
    options = ["-p", "harness.plugin", "--numprocesses=1", "--totals=totals.json", *arguments]
    sandbox.run([sys.executable, "-m", "pytest", *options], env={"PYTHONPATH": TESTS})
    return json.loads((sandbox.path / "totals.json").read_text())
