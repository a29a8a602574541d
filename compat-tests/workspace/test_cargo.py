"""What cargo runs: unit tests, lints, the simulators and the fuzz targets.

SIM_SEEDS and SIM_REAL_SEEDS set the number of seeds.
"""

import platform

import pytest

from harness import cases
from harness.project import ROOT, TARGET

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3000)]
# Cargo locks the target directory, so tests with this marker run one after the other.
cargo_lock = pytest.mark.xdist_group("cargo")

# Optimising the server's unit tests takes three times as long as running them unoptimised. So only its crates are
# compiled as for debugging, with assertions and overflow checks; their dependencies are those of the release.
UNOPTIMISED = ("opt-level=0", "codegen-units=256", "incremental=true", "debug-assertions=true", "overflow-checks=true")
SERVER_CRATES = sorted(
    f"ferrokeeper-{lib.parent.name}" for lib in ROOT.glob("src/*/lib.rs") if "-" not in lib.parent.name
)
SERVER_TESTS = [
    *(f"--package={crate}" for crate in SERVER_CRATES),
    *(f"--config=profile.release.package.{crate}.{setting}" for crate in SERVER_CRATES for setting in UNOPTIMISED),
]
OTHER_CRATES = ("ferrokeeper", "ferrokeeper-bench", "jute", "rocksdb-unity", "compat-differential")

TRACED = "tests::steps::"
AS_ROOT = "an_export_by_root"
# How a Rust test says that the machine lacks something; see src/base/testing/child_process.rs.
CANNOT_RUN = "cannot run here: "


@pytest.fixture
def run(sandbox):
    """Runs a command in the project's root."""

    def run(*command, check=True, priority=0, **env):
        env["CARGO_TARGET_DIR"] = TARGET
        return sandbox.run(["nice", f"-n{priority}", *command], cwd=ROOT, env=env, check=check)

    return run


@pytest.fixture
def cargo_test(run, subtests):
    def cargo_test(*arguments, **options):
        done = run("cargo", "test", "--release", "--locked", "--no-fail-fast", *arguments, check=False, **options)
        results = [skipped_if_it_cannot_run(case) for case in cases.from_libtest(done.stdout)]
        # Cargo's status also counts the failures that are skips here. A runner that crashed has printed no result.
        if CANNOT_RUN in done.stdout and done.stdout.count("\nrunning ") == done.stdout.count("\ntest result: "):
            done.returncode = 0
        cases.report(subtests, results, done)

    return cargo_test


def skipped_if_it_cannot_run(case):
    _, found, reason = case.details.partition(CANNOT_RUN)
    return case._replace(outcome="skipped", details=reason.splitlines()[0]) if found else case


@cargo_lock
@pytest.mark.standard
def test_server_unit_tests(cargo_test):
    """These include some seeds of both simulators."""
    cargo_test(*SERVER_TESTS, "--", "--skip", TRACED, "--skip", AS_ROOT)


@cargo_lock
@pytest.mark.standard
def test_other_unit_tests(cargo_test):
    cargo_test(*(f"--package={crate}" for crate in OTHER_CRATES))


@cargo_lock
@pytest.mark.standard
def test_clippy(run):
    run("cargo", "clippy", "--release", "--locked", "--all-targets", "--features=sim", "--", "-Dwarnings")


@cargo_lock
@pytest.mark.root
def test_unit_tests_as_root(cargo_test):
    cargo_test(*SERVER_TESTS, "--", "--ignored", AS_ROOT)


if platform.machine() == "x86_64":  # The test reads the registers of the traced process.

    @cargo_lock
    def test_storage_survives_a_fault_at_every_system_call(cargo_test):
        cargo_test(*SERVER_TESTS, "--", TRACED)


@cargo_lock
def test_models(cargo_test):
    """The promises of src/zab/PROTOCOL.md hold, and every wrong rule is found."""
    cargo_test("-p", "compat-models")


@cargo_lock
def test_simulators(cargo_test):
    """Thousands of seeds pass, and every injected bug is found."""
    # Last and at low priority: the seeds use every core, and so fill the time in which the other tests wait.
    cargo_test("-p", "ferrokeeper-sim", "--test=seeds", "--features=testing", priority=10)


@pytest.mark.standard
@pytest.mark.parametrize("crate", ["ferrokeeper-zab", "ferrokeeper-datatree"])
def test_pure_crates_need_neither_tokio_nor_a_c_compiler(run, crate):
    listed = run("cargo", "tree", "--locked", "--package", crate, "--prefix=none", "--format={lib}").stdout.split()
    assert "proto" in listed
    assert not {"tokio", "rocksdb", "cc"} & set(listed)


@pytest.mark.standard
def test_a_plain_build_has_no_test_hooks(run):
    listed = run("cargo", "tree", "--locked", "--edges=no-dev", "--prefix=none", "--format={lib}:{f}").stdout.split()
    assert {crate for crate in listed if crate.startswith("base:")} == {"base:"}


@cargo_lock
def test_fuzz(run):
    run(ROOT / "compat-tests/fuzz/run", "check")
