"""Builds `ferrokeeper-embedded` and the example project with Maven, as the handbook's page "Development" describes."""

import re
import shutil

import pytest

from harness import java
from harness.project import ROOT, lock

pytestmark = [pytest.mark.java, pytest.mark.extended]

PROJECT = ROOT / "compat-tests/clients/embedded"
# Builds both at once, so that the jar does not stay in Maven's local repository.
BOTH = """<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
<groupId>compat</groupId><artifactId>both</artifactId><version>1</version><packaging>pom</packaging>
<modules><module>embedded</module><module>embedded/example</module></modules></project>
"""
STARTED = "Ferrokeeper runs in place of ZooKeeper"


@pytest.fixture
def build(sandbox, operator_env):
    shutil.copytree(PROJECT, sandbox.path / "embedded", ignore=shutil.ignore_patterns("target"))
    (sandbox.path / "pom.xml").write_text(BOTH)
    env = operator_env | {"MAVEN_OPTS": java.maven_environment()["MAVEN_OPTS"]}

    def run(*flags):
        with lock("maven"):
            done = sandbox.run(["mvn", "-B", "package", *flags], env=env, check=False)
        return done.returncode, done.stdout + done.stderr

    return run


def test_example_runs_against_the_program_on_the_path(build):
    status, output = build()
    assert status == 0 and "Tests run: 2, Failures: 0, Errors: 0, Skipped: 0" in output, output
    assert output.count(STARTED) == 5, "a server, its restart, and three members"


def test_missing_program_fails_every_test(build):
    status, output = build("-Dferrokeeper.program=/missing")
    assert status != 0 and "Tests run: 2, Failures: 0, Errors: 2" in output, output
    assert "put the program `ferrokeeper` on the PATH" in output


def test_jar_behind_zookeeper_stops_the_run(build, sandbox):
    pom = sandbox.path / "embedded/example/pom.xml"
    text = pom.read_text()
    first = re.search(r"<dependency>.*?</dependency>", text, re.S)[0]
    pom.write_text(text.replace(first, "").replace("</dependencies>", f"{first}</dependencies>"))

    status, output = build()
    assert status != 0 and "Make ferrokeeper-embedded the first dependency" in output, output
    assert STARTED not in output
