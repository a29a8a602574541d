"""The release archive for aarch64, cross-compiled and run by qemu-user.

The emulator has the host's memory ordering, so these tests cannot find a missing memory barrier.
"""

import sys

import pytest

from harness.project import ROOT, TARGET, TESTS

pytestmark = [
    pytest.mark.release,
    pytest.mark.aarch64,
    pytest.mark.micromamba,
    pytest.mark.go,
    pytest.mark.java,
    pytest.mark.openssl,
    pytest.mark.xdist_group("aarch64"),
    pytest.mark.timeout(9000),
]


@pytest.fixture(scope="module")
def emulated(module_sandbox):
    """A script that runs the archive's server in the emulator."""
    sandbox = module_sandbox
    sandbox.run(["rustup", "target", "add", "aarch64-unknown-linux-gnu"])
    # Its own directory, so that this build does not wait for the others.
    variables = {"CARGO_TARGET_DIR": TARGET / "aarch64", "CARGO_BUILD_BUILD_DIR": TARGET / "aarch64"}
    sandbox.run([ROOT / "docker/release", "--target", "aarch64", sandbox.path], env=variables, patience=None)
    [archive] = sandbox.path.glob("*.tar.gz")
    assert len([*sandbox.path.glob("*.aarch64.rpm"), *sandbox.path.glob("*_arm64.deb")]) == 2
    home = sandbox.directory("archive")
    sandbox.run(["tar", "--extract", "--file", archive, "--strip-components=1", "--directory", home])
    script = sandbox.path / "ferrokeeper"
    script.write_text(
        f'#!/bin/sh\nexec qemu-aarch64 -U LD_PRELOAD -L /usr/aarch64-linux-gnu "{home}/bin/ferrokeeper" "$@"\n'
    )
    script.chmod(0o755)
    return script


@pytest.mark.parametrize(
    "tests",
    [pytest.param("protocol", marks=pytest.mark.differential), "ensemble/test_recovery.py::test_leader_killed"],
    ids=["protocol", "crash"],
)
def test_passes_on_aarch64(sandbox, emulated, tests):
    options = ["-p", "no:cacheprovider", "--numprocesses=2", "-m", "not release"]
    sandbox.run([sys.executable, "-m", "pytest", *options, tests], cwd=TESTS, env={"FERROKEEPER": emulated})
