"""Formatting and lints that need no build."""

import os
import re
import sys
from pathlib import Path

import pytest

from harness.project import ROOT, TARGET, TESTS

# Not in the standard tier: a user's own versions of these tools may have other rules.
pytestmark = pytest.mark.quick

RUFF = [sys.executable, "-m", "ruff", "--config", TESTS / "pyproject.toml"]
# The width of rustfmt, which leaves comments alone.
RUST_WIDTH = 100


def project_files(suffix, *interpreters):
    """The project's files that have this suffix, or whose first line names one of the interpreters."""
    for top in ("src", "compat-tests", "bench", "docker", "jute", ".ci"):
        for directory, subdirectories, names in os.walk(ROOT / top):
            subdirectories[:] = set(subdirectories) - {"node_modules", TARGET.name}
            for name in names:
                with open(path := os.path.join(directory, name), errors="replace") as file:
                    first = file.readline(100).replace("/", " ").split()
                if name.endswith(suffix) or (first[:1] == ["#!"] and first[-1] in interpreters):
                    yield path


def test_rustfmt(sandbox):
    sandbox.run(["cargo", "fmt", "--all", "--check"], cwd=ROOT)


def wide_comments(source):
    """The numbers of the comment lines that are too long. Tables, links and code blocks cannot be wrapped."""
    is_in_block = False
    for number, line in enumerate(source.splitlines(), 1):
        if comment := re.match(r"\s*//[/!]?\s*(.*)", line):
            is_in_block ^= comment[1].startswith("```")
            is_exempt = is_in_block or comment[1].startswith("|") or re.search(r"https?://|\]\(", line)
            if len(line) > RUST_WIDTH and not is_exempt:
                yield number


def test_wide_comments_are_found():
    text = "x" * RUST_WIDTH
    lines = [f"// {text}", "/// ```", f"/// {text}", "/// ```", f"//! | {text} |", f"  /// {text}", "// " + text[3:]]
    assert list(wide_comments("\n".join(lines))) == [1, 6]


def test_rust_comments_are_as_wide_as_the_code():
    files = {file: Path(file).read_text() for file in project_files(".rs")}
    assert files
    assert not [f"{file}:{number}" for file, source in files.items() for number in wide_comments(source)]


@pytest.mark.parametrize("command", [["check"], ["format", "--check"]], ids=["check", "format"])
def test_ruff(sandbox, command):
    sandbox.run([*RUFF, *command, "--no-cache", *project_files(".py", "python3")], cwd=TESTS)


@pytest.mark.shellcheck
def test_shellcheck(sandbox):
    sandbox.run(["shellcheck", "--external-sources", *project_files(".sh", "sh", "bash")], cwd=ROOT)
