"""The Rust client, zookeeper-client. SUITE_ARGS go to the test program, as in "sessions::"."""

import tomllib

import pytest

from harness import cases
from harness.project import ROOT, TARGET

# The client needs a hundred more crates.
pytestmark = [pytest.mark.release, pytest.mark.slow, pytest.mark.xdist_group("cargo"), pytest.mark.timeout(1800)]


@pytest.mark.row("rust")
def test_suite(sandbox, subtests, describe_row):
    crates = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    [version] = (crate["version"] for crate in crates if crate["name"] == "zookeeper-client")
    describe_row(version)
    run_suite(sandbox, subtests, "suite", sandbox.launcher_environment())


@pytest.mark.openssl
def test_suite_over_tls(sandbox, subtests, tls_environment):
    run_suite(sandbox, subtests, "suite,tls", tls_environment)


def run_suite(sandbox, subtests, features, environment):
    environment["JVMFLAGS"] += " -Dznode.container.checkIntervalMs=500"
    environment |= {
        "CARGO_TARGET_DIR": TARGET,
        # Clippy checks the suite as it is compiled. A separate run would process the client's hundred crates again.
        "RUSTC_WORKSPACE_WRAPPER": "clippy-driver",
    }
    command = ["cargo", "test", "--locked", "--package=compat-rust-client", f"--features={features}", "--test=suite"]
    done = sandbox.run([*command, "--", *cases.SUITE_ARGS], cwd=ROOT, env=environment, check=False)
    cases.report(subtests, cases.from_libtest(done.stdout), done)
