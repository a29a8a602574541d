"""A declared difference accepts only the failure that its suite's list names."""

import pytest

from clients.upstream import suites
from clients.upstream.suites import DeclaredFailure, Method, Report

FAILURE = DeclaredFailure("ATest.java:77", "but was: <503>")


def failed(message="expected: <200> but was: <503>", line=77):
    return Report("test", "test()", "failed", rf"AssertionFailedError: {message}\n at ATest.test(ATest.java:{line})\n")


def outcome(reports, failure=FAILURE):
    return suites.result_of_difference(Method("ATest", "test"), reports, failure).outcome


def test_declared_failure_is_accepted_only_with_its_declaration():
    assert outcome([failed(), failed()]) == "declared"
    assert outcome([failed()], failure=None) == "failed"


@pytest.mark.parametrize(
    "reports",
    [
        pytest.param([failed(message="expected: <200> but was: <500>")], id="another message"),
        pytest.param([failed(line=771)], id="another line"),
        pytest.param([failed(), Report("test", "test()[2]", "passed", "")], id="one parameter passes"),
        pytest.param([failed(), Report("", "ATest", "failed", "the JVM has exited with status 1")], id="the JVM fails"),
        pytest.param([], id="nothing ran"),
    ],
)
def test_any_other_result_fails(reports):
    assert outcome(reports) == "failed"


@pytest.mark.parametrize("name", ["curator.txt", "zookeeper.txt"])
def test_each_difference_declares_its_failure(name):
    path = suites.HERE / name
    differences = {entry for entry, section in suites.sections(path).items() if section in suites.DIFFERENCES}
    assert suites.declared_failures(path).keys() == differences
