"""The qualification makes no release unless everything has passed on one program. The candidate here is a stand-in."""

import contextlib
import sys

import pytest

from harness.journal import Journal, Outcome
from harness.project import TESTS
from qualification import parts
from qualification.parts import Qualification, Refusal, sha256

TEST = "ensemble/faults/test_faults.py::test_faults"
DRIFT = {"unit": "MiB", "members": {"1": {"early": 30, "late": 31, "allowed": 34}}}
SOAK = {"hours": 2.0, "operations_checked": 5, "faults": {"kill": 3}, "measures": {"memory": DRIFT}}
RESULTS = {TEST: {"faults": 1234}, "reproduce": {}, "soak": SOAK}


@pytest.fixture
def candidate(tmp_path, monkeypatch):
    # Git reports no change.
    monkeypatch.setattr(parts, "output", lambda *_: "")
    candidate = Qualification(tmp_path, tests_of=lambda *_: {TEST}, saved=tmp_path / "saved")
    candidate.candidate.mkdir(parents=True)
    for file in (candidate.program, candidate.chart, candidate.candidate / "archive"):
        file.write_text(file.name)
    facts = dict.fromkeys(["commit", "version", "date", "rustc", "machine"], "x")
    facts["sha256"] = {"ferrokeeper": sha256(candidate.program)}
    candidate.journal.append(Outcome("build", passed=True, properties=facts))
    return candidate


def record_passes(candidate, names):
    for name in names:
        candidate.journal.append(Outcome(name, passed=True, properties=RESULTS[name]))


def assert_refused(candidate, why):
    with pytest.raises(Refusal, match=why):
        candidate.publish()
    assert not candidate.qualified.exists()


@pytest.mark.parametrize("name", RESULTS, ids=["test", "reproduce", "soak"])
def test_release_needs_each_part_and_lists_a_failed_attempt(candidate, name):
    record_passes(candidate, RESULTS.keys() - {name})
    assert_refused(candidate, name)
    candidate.journal.append(Outcome(name, passed=False))
    assert_refused(candidate, name)
    record_passes(candidate, [name])
    candidate.publish()
    assert (candidate.qualified / "archive").exists()
    page = (candidate.qualified / "testing.md").read_text()
    assert f"first attempt:\n\n- `{name}`\n" in page
    assert "| Real faults | 1 | 0 | 1,234 " in page
    assert "| memory (MiB) | 1 | 30 | 31 | 34 |" in page


def test_results_do_not_count_for_another_program(candidate):
    record_passes(candidate, RESULTS)
    candidate.program.write_text("another program")
    assert_refused(candidate, "changed")


PACKAGE_TEST = "packages/test_release.py::test_archive"


@pytest.fixture
def elsewhere(candidate, tmp_path, monkeypatch):
    """A qualification without a candidate, after another one has saved its results. Its build copies the profile data."""
    candidate.journal.append(Outcome(TEST, passed=False))
    record_passes(candidate, RESULTS)
    candidate.journal.append(Outcome(PACKAGE_TEST, passed=True))
    (candidate.candidate / "x.profdata").write_bytes(candidate.program.read_bytes())
    candidate.save()
    elsewhere = Qualification(tmp_path / "elsewhere", tests_of=lambda *_: {TEST, PACKAGE_TEST}, saved=candidate.saved)

    def make_candidate(_sources, _option, data):
        elsewhere.candidate.mkdir()
        elsewhere.program.write_bytes(data.read_bytes())

    monkeypatch.setattr(parts, "clone_at", contextlib.nullcontext)
    monkeypatch.setattr(elsewhere, "make_candidate", make_candidate)
    return elsewhere


def test_resume_keeps_all_results_but_those_of_the_packages(elsewhere):
    elsewhere.resume()
    assert elsewhere.missing() == {PACKAGE_TEST}
    assert elsewhere.journal.ever_failed() == {TEST}
    elsewhere.journal.append(Outcome(PACKAGE_TEST, passed=True))
    elsewhere.publish()
    assert (elsewhere.qualified / "soak.svg").exists()


@pytest.mark.parametrize(("machine", "named"), [("x", "x"), ("y", "x and y")])
def test_resume_names_each_kind_of_machine(elsewhere, monkeypatch, machine, named):
    monkeypatch.setattr(parts, "MACHINE", machine)
    elsewhere.resume()
    assert elsewhere.built()["machine"] == named


def test_resume_refuses_another_program(elsewhere, monkeypatch):
    monkeypatch.setattr(elsewhere, "make_candidate", lambda *_: elsewhere.program.write_text("another program"))
    with pytest.raises(Refusal, match="differs"):
        elsewhere.resume()
    assert not elsewhere.journal.outcomes()


def test_resume_refuses_other_sources(elsewhere, monkeypatch):
    monkeypatch.setattr(parts, "output", lambda *_: "src/base/src/lib.rs")
    with pytest.raises(Refusal, match="no results for these sources"):
        elsewhere.resume()


def test_resume_does_not_replace_a_candidate(candidate):
    candidate.save()
    record_passes(candidate, [TEST])
    with pytest.raises(Refusal, match="already"):
        candidate.resume()
    assert TEST in candidate.journal.passed()


SUITE = """
import pytest

@pytest.fixture
def broken_teardown():
    yield
    assert False

@pytest.mark.xdist_group("group")
def test_passes(subtests, record_property):
    record_property("faults", 7)
    for case in "ab":
        with subtests.test(case):
            pass

def test_case_fails(subtests):
    with subtests.test("case"):
        assert False

def test_teardown_fails(broken_teardown):
    pass

def test_is_skipped():
    pytest.skip()
"""


def test_second_run_repeats_all_that_did_not_pass(sandbox):
    (sandbox.path / "test_a.py").write_text(SUITE)
    journal = Journal(sandbox.path / "journal")
    options = ["-p", "harness.plugin", "--numprocesses=1", "--dist=loadgroup", f"--journal={journal.path}"]
    for _ in range(2):
        sandbox.run([sys.executable, "-m", "pytest", *options], env={"PYTHONPATH": TESTS}, check=False)
    [passed] = journal.passed().values()
    assert (passed.name, passed.cases, passed.properties["faults"]) == ("test_a.py::test_passes", 2, 7)
    assert (len(journal.ever_failed()), len(journal.outcomes())) == (3, 7)
