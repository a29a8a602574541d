"""Runs the handbook's examples for Testcontainers, with the real libraries and the image under test."""

import sys

import pytest

from harness import java, python
from operations.handbook.pages import HANDBOOK, blocks

pytestmark = [pytest.mark.release, pytest.mark.docker, pytest.mark.slow, pytest.mark.xdist_group("docker")]

# Otherwise the libraries pull images of their own: to remove forgotten containers, to check the engine, and to find the
# engine's address if the tests themselves run in a container.
NO_REGISTRY = {
    "TESTCONTAINERS_RYUK_DISABLED": "true",
    "TESTCONTAINERS_CHECKS_DISABLE": "true",
    "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1",
}


def example(language, image):
    page = blocks(HANDBOOK / "development.md")
    section = [block for block in page if block.section == "start-a-server-with-testcontainers"]
    [code] = [block.code for block in section if block.info == [language]]
    assert code.count('"ferrokeeper"') == 1
    return code.replace('"ferrokeeper"', f'"{image}"')


def test_python(sandbox, docker, image):
    (sandbox.path / "test_page.py").write_text(example("python", image))
    env = NO_REGISTRY | {"PYTHONPATH": python.packages("testcontainers")}
    done = docker.run(
        [sys.executable, "-m", "pytest", "-Werror::DeprecationWarning:test_page", "test_page.py"], env=env
    )
    assert " 1 passed" in done.stdout


@pytest.mark.java
def test_java(sandbox, docker, image):
    libraries = java.maven_classpath(
        "testcontainers",
        f"org.apache.zookeeper:zookeeper:{java.VERSIONS['java']}",
        "org.apache.curator:curator-framework:5.9.0",
        "org.junit.jupiter:junit-jupiter:6.1.3",
        "org.junit.platform:junit-platform-console:6.1.3",
        "org.testcontainers:testcontainers-junit-jupiter:2.0.5",
    )
    (sandbox.path / "GreetingTest.java").write_text(example("java", image))
    sandbox.run(["javac", "-cp", libraries, "GreetingTest.java"])
    launcher = ["org.junit.platform.console.ConsoleLauncher", "execute", "--select-class", "GreetingTest"]
    # The library keeps its settings in the home directory.
    jvm = ["java", *java.TEST_JVM, f"-Duser.home={sandbox.path}", "-cp", f".:{libraries}"]
    assert " 1 tests successful" in docker.run([*jvm, *launcher], env=NO_REGISTRY).stdout
