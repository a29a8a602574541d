"""The portable side of `src/platform`: run on Linux, and linked for macOS. Nothing here runs on a Mac."""

import os
import shutil
import struct
import sys
from pathlib import Path

import pytest

from harness import cases, python
from harness.needs import UNSHARE
from harness.project import ROOT, TARGET, TESTS
from operations.machines.environments import WITH_LOOPBACK

# Cargo locks the target directory.
pytestmark = [pytest.mark.release, pytest.mark.slow, pytest.mark.xdist_group("cargo"), pytest.mark.timeout(9000)]

PORTABLE = "--features=platform/portable"
MAC = "aarch64-apple-darwin"
# How a Mach-O program begins: the magic number, the processor, its subtype, and the kind of file.
ARM64_PROGRAM = struct.pack("<4I", 0xFEEDFACF, 0x0100000C, 0, 2)


def cargo(sandbox, *arguments, program="cargo", **variables):
    # Not in the root: Zig would name its headers in the cache by relative paths, which no build script could follow.
    variables = {"CARGO_TARGET_DIR": TARGET} | variables
    return sandbox.run([program, *arguments], cwd=ROOT / "src", env=variables, patience=None)


@pytest.fixture(scope="module")
def portable(module_sandbox):
    """The program with the portable implementation."""
    build = ["build", "--locked", "--release", "--package=ferrokeeper"]
    cargo(module_sandbox, *build, PORTABLE)
    program = shutil.copy(TARGET / "release/ferrokeeper", module_sandbox.path)
    # Leaves the usual program in the target directory.
    cargo(module_sandbox, *build)
    return program


def test_start_says_once_what_is_weaker(start_server, portable):
    for binary, count in ((portable, 1), (None, 0)):
        server = start_server(kind="ferrokeeper", start=False)
        server.binary = binary or server.binary
        server.start()
        assert server.log().count("production needs Linux") == count


@pytest.mark.java
@pytest.mark.lsof
@pytest.mark.parametrize(
    "tests",
    [pytest.param(["--tier=standard"], marks=pytest.mark.differential), ["operations/test_dev.py"]],
    ids=["standard", "dev"],
)
def test_passes_with_the_portable_program(sandbox, portable, tests):
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--numprocesses=2", *tests]
    sandbox.run(command, cwd=TESTS, env={"FERROKEEPER": portable})


@pytest.mark.namespaces
def test_three_members_survive_a_crash_without_proc(sandbox, portable):
    scenario = [sys.executable, "-m", "operations.machines.scenario", "no /proc or /sys"]
    variables = {"FERROKEEPER": portable, "TMPDIR": sandbox.path}
    sandbox.run([*UNSHARE, *WITH_LOOPBACK, *scenario], cwd=TESTS, env=variables)


@pytest.mark.lsof
def test_unit_tests(sandbox):
    done = cargo(sandbox, "test", "--locked", "--no-fail-fast", PORTABLE)
    passed = [case.name for case in cases.from_libtest(done.stdout) if case.outcome == "passed"]
    assert any(name.endswith("log_that_java_has_open_is_refused") for name in passed)


def test_clippy(sandbox):
    cargo(sandbox, "clippy", "--locked", "--package=platform", "--all-targets", "--all-features", "--", "-Dwarnings")


@pytest.fixture(scope="module")
def for_mac(module_sandbox):
    """The variables with which `cargo zigbuild` compiles for macOS. Zig has that system's C headers, and a linker."""
    module_sandbox.run(["rustup", "target", "add", MAC])
    zig = python.packages("macos")
    return {
        "PATH": f"{zig / 'bin'}:{os.environ['PATH']}",
        "PYTHONPATH": zig,
        "CARGO_ZIGBUILD_PYTHON_PATH": sys.executable,
        # Another C compiler would replace what has been compiled for the host.
        "CARGO_TARGET_DIR": TARGET / "macos",
        "CARGO_BUILD_BUILD_DIR": TARGET / "macos",
    }


def test_program_links_for_macos_and_syncs_through_the_cache_of_the_disk(sandbox, for_mac):
    cargo(sandbox, "zigbuild", "--locked", f"--target={MAC}", "--package=ferrokeeper", **for_mac)
    program = (TARGET / "macos" / MAC / "debug/ferrokeeper").read_bytes()
    assert program.startswith(ARM64_PROGRAM)

    # Only `fcntl` with F_FULLFSYNC is durable there. RocksDB's error messages show which calls were compiled.
    assert b"while fcntl(F_FULLFSYNC)" in program
    assert b"While fdatasync" not in program

    printed = sandbox.run(["rustc", f"--target={MAC}", "--print=target-libdir"], env=for_mac).stdout
    [library] = [file.read_bytes() for file in Path(printed.strip()).glob("libstd-*.rlib")]
    assert [name for name in (b"fcntl", b"fsync", b"fdatasync") if b"\0_%s\0" % name in library] == [b"fcntl"]


def test_unit_tests_compile_for_macos(sandbox, for_mac):
    cargo(sandbox, "check", "--locked", f"--target={MAC}", "--tests", program="cargo-zigbuild", **for_mac)
