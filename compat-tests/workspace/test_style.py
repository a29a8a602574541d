"""Formatting and lints that need no build."""

import os
import sys

import pytest

from harness.project import ROOT, TARGET, TESTS

# Not in the standard tier: a user's own versions of these tools may have other rules.
pytestmark = pytest.mark.quick

RUFF = [sys.executable, "-m", "ruff", "--config", TESTS / "pyproject.toml"]


def scripts(suffix, *interpreters):
    """The project's files that have this suffix, or whose first line names one of the interpreters."""
    for top in ("compat-tests", "bench", "docker", "jute", ".ci"):
        for directory, subdirectories, names in os.walk(ROOT / top):
            subdirectories[:] = set(subdirectories) - {"node_modules", TARGET.name}
            for name in names:
                with open(path := os.path.join(directory, name), errors="replace") as file:
                    first = file.readline(100).replace("/", " ").split()
                if name.endswith(suffix) or (first[:1] == ["#!"] and first[-1] in interpreters):
                    yield path


def test_rustfmt(sandbox):
    sandbox.run(["cargo", "fmt", "--all", "--check"], cwd=ROOT)


@pytest.mark.parametrize("command", [["check"], ["format", "--check"]], ids=["check", "format"])
def test_ruff(sandbox, command):
    sandbox.run([*RUFF, *command, "--no-cache", *scripts(".py", "python3")], cwd=TESTS)


@pytest.mark.shellcheck
def test_shellcheck(sandbox):
    sandbox.run(["shellcheck", "--external-sources", *scripts(".sh", "sh", "bash")], cwd=ROOT)
