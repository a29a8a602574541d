"""What a run does about the needs of its tests: it refuses an old JDK, and builds only the programs that they name."""

import os
import re
import shlex
import sys

import pytest

from harness.needs import built_program
from harness.project import TESTS

SUITE = """
import pytest

@pytest.mark.java
def test_with_java():
    pass

def test_without_java():
    pass
"""


@pytest.mark.parametrize("server", ["ferrokeeper", "java"])
def test_old_jdk_is_refused_with_advice_that_works(sandbox, server):
    (sandbox.path / "test_a.py").write_text(SUITE)
    javac = sandbox.directory("bin") / "javac"
    javac.write_text("#!/bin/sh\necho javac 17.0.1\n")
    javac.chmod(0o755)
    env = {"PYTHONPATH": TESTS, "PATH": f"{javac.parent}:{os.environ['PATH']}", "SERVER": server}
    command = [sys.executable, "-m", "pytest", "-p", "harness.plugin"]

    refused = sandbox.run(command, env=env, check=False)
    assert refused.returncode == pytest.ExitCode.USAGE_ERROR
    assert "need JDK 25 or newer" in refused.stderr

    options = shlex.split(re.search(r"pass (.*)", refused.stderr)[1])
    unset = [f"--unset={name}" for name in re.findall(r"unset (\w+)", refused.stderr)]
    assert sandbox.run(["env", *unset, *command, *options], env=env).stdout.endswith("1 passed, 0 failed\n")


@pytest.mark.parametrize(
    ("selection", "packages"),
    [
        (["operations/cli/test_floor.py"], ["floor"]),
        (["protocol/differential", "operations/cli/test_floor.py", "-k", "harm"], ["compat-differential"]),
        (["workspace/test_needs.py"], []),
    ],
)
def test_only_the_programs_of_the_selected_tests_are_built(sandbox, selection, packages):
    listed = sandbox.path / "packages"
    options = ["-p", "no:cacheprovider", "--collect-only", f"--cargo-packages={listed}"]
    sandbox.run([sys.executable, "-m", "pytest", *options, *selection], cwd=TESTS, env={"SERVER": "ferrokeeper"})
    assert listed.read_text().split() == packages


def test_program_of_an_earlier_run_is_refused(monkeypatch):
    monkeypatch.setenv("COMPAT_BUILT", "compat-differential ferrokeeper")
    assert built_program("differential").name == "differential"
    with pytest.raises(AssertionError, match="give the test the marker `floor`"):
        built_program("floor")
