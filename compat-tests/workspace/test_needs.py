"""A run that needs Java does not start with an old JDK, and the advice in its error works."""

import os
import re
import shlex
import sys

import pytest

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
