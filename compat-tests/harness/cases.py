"""Reports each case of a suite in another language as a test of its own."""

import os
import re
import shlex
import xml.etree.ElementTree as ElementTree
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from harness.types import Completed

# Additional arguments for the suite's own runner, usually to select cases: SUITE_ARGS="-k test_lock".
SUITE_ARGS = shlex.split(os.environ.get("SUITE_ARGS", ""))


class Case(NamedTuple):
    name: str
    outcome: str  # passed, failed or skipped
    details: str = ""


def report(subtests: pytest.Subtests, cases: Iterable[Case], done: Completed | None = None) -> None:
    """Makes a subtest of each case. Fails if none ran, or if the process `done` failed although no case did."""
    cases = list(cases)
    for case in cases:
        with subtests.test(case.name):
            if case.outcome == "skipped":
                pytest.skip(case.details or "no reason given")
            if case.outcome != "passed":
                pytest.fail(case.details or case.outcome, pytrace=False)
    outcomes = {case.outcome for case in cases}
    output = "" if done is None else f"{done.stdout[-6000:]}{done.stderr[-6000:]}"
    if done is not None and done.returncode != 0 and "failed" not in outcomes:
        pytest.fail(f"{done.args[0]} exited with status {done.returncode}:\n{output}", pytrace=False)
    if outcomes <= {"skipped"}:
        pytest.fail(f"no case ran\n{output}", pytrace=False)


def from_junit(*files: Path) -> Iterator[Case]:
    for file in files:
        for case in ElementTree.parse(file).iter("testcase"):
            name = ".".join(filter(None, (case.get("classname"), case.get("name"))))
            outcome, details = "passed", ""
            for child in case:
                if child.tag in ("failure", "error"):
                    outcome, details = "failed", f"{child.get('message', '')}\n{child.text or ''}"
                elif child.tag == "skipped" and outcome == "passed":
                    outcome, details = "skipped", child.get("message") or child.text or ""
            yield Case(name, outcome, details)


def from_libtest(output: str) -> Iterator[Case]:
    """The cases in the standard output of Rust's test runner."""
    captured = dict(
        re.findall(r"^---- (.+?) stdout ----\n(.*?)(?=^---- |^failures:$|^successes:$)", output, re.M | re.S)
    )
    results = r"^test (.+?)(?: - should panic)? \.\.\. (ok|FAILED|ignored)(?:, (.*))?$"
    for name, result, reason in re.findall(results, output, re.M):
        outcome = {"ok": "passed", "FAILED": "failed", "ignored": "skipped"}[result]
        yield Case(name, outcome, reason or captured.get(name, ""))
