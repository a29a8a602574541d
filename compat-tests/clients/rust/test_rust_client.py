"""The Rust client, zookeeper-client. SUITE_ARGS go to the test program, as in "sessions::"."""

import os

import pytest

from harness import cases
from harness.project import ROOT, TARGET


@pytest.mark.slow
@pytest.mark.xdist_group("cargo")
@pytest.mark.timeout(1800)
def test_suite(sandbox, subtests):
    environment = sandbox.launcher_environment() | {
        "JVMFLAGS": os.environ.get("JVMFLAGS", "") + " -Dznode.container.checkIntervalMs=500",
        "CARGO_TARGET_DIR": TARGET,
        # Clippy checks the suite as it is compiled. A separate run would process the client's hundred crates again.
        "RUSTC_WORKSPACE_WRAPPER": "clippy-driver",
    }
    command = ["cargo", "test", "--locked", "--package=compat-rust-client", "--features=suite", "--test=suite"]
    done = sandbox.run([*command, "--", *cases.SUITE_ARGS], cwd=ROOT, env=environment, check=False)
    cases.report(subtests, cases.from_libtest(done.stdout), done)
