"""Extracts the pytest fixture and the JUnit extension from the handbook, and runs the page's tests with them."""

import re
import sys

import pytest

from harness import java
from operations.handbook.pages import HANDBOOK, blocks


def code(language):
    """packages/containers/test_testcontainers.py runs the examples for Testcontainers."""
    found = [block for block in blocks(HANDBOOK / "development.md") if block.info == [language]]
    return [block.code for block in found if block.section != "start-a-server-with-testcontainers"]


FAILING_TESTS = """
def test_wrong_fault(ensemble):
    ensemble.inject("kill follower")
    ensemble.inject("kill 7")

@pytest.fixture
def no_directory(monkeypatch):
    monkeypatch.setenv("TMPDIR", "/missing")

def test_failed_start(no_directory, ensemble):
    pass
"""


@pytest.mark.extended
def test_pytest_fixture_works_and_shows_the_messages_of_dev(sandbox, operator_env):
    (sandbox.path / "test_page.py").write_text("\n".join([*code("python"), FAILING_TESTS]))
    report = sandbox.run([sys.executable, "-m", "pytest", "test_page.py"], env=operator_env, check=False).stdout
    assert "1 failed, 1 passed, 1 error" in report
    assert re.search(r"^E +AssertionError: .*one of \[1, 2, 3\]", report, re.M)
    assert re.search(r"follower \d killed", report)
    assert "set TMPDIR to a writable one" in report


@pytest.mark.java
@pytest.mark.release
def test_junit_extension(sandbox, operator_env):
    libraries = java.maven_classpath(
        "development",
        f"org.apache.zookeeper:zookeeper:{java.VERSIONS['java-3.9']}",
        "org.apache.curator:curator-recipes:5.9.0",
        "org.junit.jupiter:junit-jupiter:6.1.3",
        "org.junit.platform:junit-platform-console:6.1.3",
    )
    for source in code("java"):
        name = re.search(r"^class (\w+)", source, re.M)[1]
        (sandbox.path / f"{name}.java").write_text(source)
    sandbox.run(["javac", "-cp", libraries, *sandbox.path.glob("*.java")])
    launcher = ["org.junit.platform.console.ConsoleLauncher", "execute", "--select-class", "LostResponseTest"]
    done = sandbox.run(["java", *java.TEST_JVM, "-cp", f".:{libraries}", *launcher], env=operator_env)
    assert " 2 tests successful" in done.stdout
