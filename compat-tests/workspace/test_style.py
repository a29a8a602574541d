"""Formatting and lints that need no build."""

import ast
import os
import re
import sys
from pathlib import Path

import pytest

from harness import python
from harness.project import ROOT, TARGET, TESTS

# Not in the standard tier: a user's own versions of these tools may have other rules.
pytestmark = pytest.mark.quick

RUFF = [sys.executable, "-m", "ruff", "--config", TESTS / "pyproject.toml"]
# The width of rustfmt, which leaves comments alone.
RUST_WIDTH = 100
SYSTEM_SPECIFIC = re.compile(
    r'["\':]/(proc|sys)\b|\btarget_(os|env|vendor|family)\b|\bos::linux\b|consts::OS|IS_PORTABLE'
)
# Besides `platform`: what compiles RocksDB, the simulator of real servers, tests and microbenchmarks. The root of
# `image` only leaves that crate's tests out.
MAY_KNOW_THE_SYSTEM = re.compile(
    r"^src/(platform|rocksdb-unity|sim)/|^src/image/src/lib\.rs$|^compat-tests/|^bench/benches/|/tests(/|\.rs$)"
)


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


def system_specific_lines(source):
    """The numbers of the lines that ask which system this is, or read Linux's tables. Tests and comments may."""
    before_tests = re.split(r"^#\[cfg\(test\)\]\nmod \w+ \{", source, flags=re.M)[0]
    for number, line in enumerate(before_tests.splitlines(), 1):
        if not line.lstrip().startswith("//") and SYSTEM_SPECIFIC.search(line):
            yield number


def test_system_specific_lines_are_found():
    found = ['read("/proc/stat")', 'format!("file2:/sys/x")', '#[cfg(target_os = "x")]', "if platform::IS_PORTABLE {"]
    allowed = ['// "/proc/stat"', '"/process"', "#[cfg(test)]", "mod tests {", *found]
    assert list(system_specific_lines("\n".join(found + allowed))) == [1, 2, 3, 4]


def test_only_platform_knows_the_system():
    """The link for macOS finds the calls that only Linux has, and the lint `unsafe_code` finds raw ones."""
    files = [Path(file).relative_to(ROOT) for file in project_files(".rs")]
    checked = [file for file in files if not MAY_KNOW_THE_SYSTEM.search(str(file))]
    assert Path("src/server/src/lib.rs") in checked
    assert not [f"{file}:{line}" for file in checked for line in system_specific_lines((ROOT / file).read_text())]


@pytest.mark.parametrize("command", [["check"], ["format", "--check"]], ids=["check", "format"])
def test_ruff(sandbox, command):
    sandbox.run([*RUFF, *command, "--no-cache", *project_files(".py", "python3")], cwd=TESTS)


def test_types(sandbox):
    """Checks the harness and every other module that is not a test module."""
    sandbox.run([sys.executable, "-m", "ty", "check", "--python", sys.executable, "--error-on-warning"], cwd=TESTS)


def test_uv_lock_matches_pyproject(sandbox):
    """If uv misses a package in its cache, it has tried to renew the lock file. Run `uv lock`, as README.md says."""
    # Without a mirror that the user has configured, which uv would want to write into the lock file.
    without_mirror = ["env", "--unset=UV_DEFAULT_INDEX", "--unset=UV_INDEX_URL", f"XDG_CONFIG_HOME={sandbox.path}"]
    sandbox.run([*without_mirror, python.uv(), "lock", "--check", "--offline", "--python", sys.executable], cwd=TESTS)


def imports_of_tests(source):
    """The numbers of the lines that import a test module, or something from one."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import | ast.ImportFrom) and re.search(r"\btest_", ast.unparse(node)):
            yield node.lineno


def test_imports_of_tests_are_found():
    found = ["from a.test_b import c", "from a import b, test_c", "import test_a", "from .test_a import b"]
    allowed = ["from a.latest_b import c", "import pytest_timeout", "# import test_a"]
    assert list(imports_of_tests("\n".join(found + allowed))) == [1, 2, 3, 4]


def test_nothing_imports_a_test_module():
    """What two test modules need belongs in a module of its own beside them, or in a conftest.py if it is a fixture."""
    files = {file: Path(file).read_text() for file in project_files(".py", "python3")}
    assert __file__ in files
    assert not [f"{file}:{number}" for file, source in files.items() for number in imports_of_tests(source)]


@pytest.mark.shellcheck
def test_shellcheck(sandbox):
    sandbox.run(["shellcheck", "--external-sources", *project_files(".sh", "sh", "bash")], cwd=ROOT)
