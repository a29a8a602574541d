"""The release archive for aarch64, cross-compiled and run by qemu-user.

The emulator has the host's memory ordering, so these tests cannot find a missing memory barrier.
"""

import os
import subprocess
import sys

import pytest

from harness.project import ROOT, TARGET, TESTS, cached

pytestmark = [
    pytest.mark.release,
    pytest.mark.aarch64,
    pytest.mark.micromamba,
    pytest.mark.java,
    pytest.mark.openssl,
    pytest.mark.xdist_group("aarch64"),
    pytest.mark.timeout(9000),
]

CONDA_PACKAGES = ["rust=1.94", "rust-std-aarch64-unknown-linux-gnu=1.94"]


def install_rust(directory):
    options = ["--yes", "--quiet", "--channel=conda-forge", f"--prefix={directory / 'rust'}"]
    subprocess.run(["micromamba", "create", *options, *CONDA_PACKAGES], check=True)


@pytest.fixture(scope="module")
def emulated(module_sandbox):
    """A script that runs the archive's server in the emulator."""
    sandbox = module_sandbox
    toolchain = cached("rust-aarch64", CONDA_PACKAGES, install_rust) / "rust/bin"
    variables = {
        "PATH": f"{toolchain}:{os.environ['PATH']}",
        # Another compiler would replace what the release build has compiled for the host.
        "CARGO_TARGET_DIR": TARGET / "aarch64",
        "CARGO_BUILD_BUILD_DIR": TARGET / "aarch64",
        # Build scripts use the system's libclang, which conda-forge's linker does not find.
        "CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER": "cc",
    }
    sandbox.run([ROOT / "docker/release", "--target", "aarch64", sandbox.path], env=variables, patience=None)
    [archive] = sandbox.path.glob("*.tar.gz")
    home = sandbox.directory("archive")
    sandbox.run(["tar", "--extract", "--file", archive, "--strip-components=1", "--directory", home])
    script = sandbox.path / "ferrokeeper"
    script.write_text(
        f'#!/bin/sh\nexec qemu-aarch64 -U LD_PRELOAD -L /usr/aarch64-linux-gnu "{home}/bin/ferrokeeper" "$@"\n'
    )
    script.chmod(0o755)
    return script


@pytest.mark.parametrize(
    "tests", ["protocol", "ensemble/test_recovery.py::test_leader_killed"], ids=["protocol", "crash"]
)
def test_passes_on_aarch64(sandbox, emulated, tests):
    options = ["-p", "no:cacheprovider", "--numprocesses=2", "-m", "not release"]
    sandbox.run([sys.executable, "-m", "pytest", *options, tests], cwd=TESTS, env={"FERROKEEPER": emulated})
