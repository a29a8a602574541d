"""What cargo runs: unit tests, lints, the simulators and the fuzz targets.

SIM_SEEDS, SIM_REAL_SEEDS and SIM_PROCEDURE_SEEDS set the number of seeds.
"""

import re

import pytest

from harness import cases
from harness.project import ROOT, TARGET, TESTS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3000)]
# Cargo locks the target directory, so tests with this marker run one after the other.
cargo_lock = pytest.mark.xdist_group("cargo")
# Cargo on a copy of the sources that has the injected bugs.
WITH_BUGS = TESTS / "with-bugs"


@pytest.fixture
def run(sandbox):
    """Runs a command in the project's root."""

    def run(*command, check=True, priority=0, **env):
        env["CARGO_TARGET_DIR"] = TARGET
        return sandbox.run(["nice", f"-n{priority}", *command], cwd=ROOT, env=env, check=check)

    return run


@pytest.fixture
def cargo_test(run, subtests):
    """Runs a test command of cargo, and reports each test that is not ignored."""

    def cargo_test(command, *arguments, cargo="cargo", **options):
        done = run(cargo, command, "--locked", "--no-fail-fast", *arguments, check=False, **options)
        cases.report(subtests, (case for case in cases.from_libtest(done.stdout) if case.outcome != "skipped"), done)
        return done.stdout

    return cargo_test


@cargo_lock
@pytest.mark.quick
def test_unit_tests(cargo_test):
    """Plain `cargo test`, which includes some seeds of both simulators."""
    cargo_test("test")


@cargo_lock
@pytest.mark.root
@pytest.mark.mounts
def test_ignored_unit_tests(cargo_test):
    """Those that need root, a mount namespace or ptrace."""
    cargo_test("test", "--", "--ignored")


@cargo_lock
@pytest.mark.quick
def test_clippy(run):
    run("cargo", "clippy", "--locked", "--all-targets", "--features=sim/testing", "--", "-Dwarnings")


@cargo_lock
@pytest.mark.release
def test_rustdoc(run):
    options = ["--locked", "--keep-going", "--no-deps", "--document-private-items", "--features=sim/testing"]
    run("cargo", "doc", *options, RUSTDOCFLAGS="-Dwarnings")


@cargo_lock
def test_models(cargo_test):
    """The promises of src/zab/PROTOCOL.md hold, and every wrong rule is found."""
    cargo_test("test", "--release", "--package=compat-models")
    cargo_test("test", "--release", "--package=compat-models", "--", "--ignored", cargo=WITH_BUGS)


@pytest.mark.quick
def test_injected_bugs_still_apply(run):
    run(WITH_BUGS, "--check")


@cargo_lock
def test_interleavings_find_injected_bugs(cargo_test):
    packages = (f"--package={crate}" for crate in ("connection", "pipeline", "quorum"))
    cargo_test("test", *packages, "--", "--ignored", "injected_bug_", cargo=WITH_BUGS)


@cargo_lock
def test_memory_orderings(run, cargo_test):
    """The tests of `base::weak_memory`, which only the feature `loom` compiles. Each has its controls."""
    crates = [path.parent.name for path in ROOT.glob("src/*/Cargo.toml") if "\nloom = [" in path.read_text()]
    options = ["--features=loom", *(f"--package={crate}" for crate in crates)]
    output = cargo_test("test", *options, "--lib", "weak_memory::")
    counts = re.findall(r"^running (\d+) tests?$", output, re.M)
    assert len(counts) == len(crates) and "0" not in counts, f"one of {crates} has no test"
    run("cargo", "clippy", "--locked", *options, "--tests", "--", "-Dwarnings")


@cargo_lock
def test_simulators(cargo_test, record_property):
    """Thousands of seeds pass."""
    # Last and at low priority: the seeds use every core, and so fill the time in which the other tests wait.
    output = cargo_test("sim-test", "--", "--show-output", priority=10)
    for kind in ("protocol", "server"):
        record_property(f"{kind}_seeds", sum(map(int, re.findall(rf"^(\d+) {kind} seeds$", output, re.M))))


@cargo_lock
@pytest.mark.release
def test_recovery_procedures(cargo_test, record_property):
    """Ten times the seeds that `test_simulators` gives to the procedures."""
    output = cargo_test("sim-test", "--", "--show-output", "recovery_procedures", SIM_PROCEDURE_SEEDS="2000")
    record_property("procedure_seeds", int(re.search(r"^(\d+) procedure seeds$", output, re.M)[1]))


@cargo_lock
@pytest.mark.release
def test_fuzz(run, record_property):
    record_property("fuzz_targets", run(ROOT / "compat-tests/fuzz/run", "check").stdout.count("DONE"))


@cargo_lock
@pytest.mark.release
def test_simulators_find_injected_bugs(cargo_test, record_property):
    output = cargo_test("sim-test", "--", "--show-output", "--ignored", cargo=WITH_BUGS)
    record_property("injected_bugs", len(set(re.findall(r"^(\w+): seed \d+$", output, re.M))))


@pytest.mark.standard
@pytest.mark.parametrize("crate", ["leases", "zab", "datatree"])
def test_pure_crates_need_neither_tokio_nor_a_c_compiler(run, crate):
    listed = run("cargo", "tree", "--locked", "--package", crate, "--prefix=none", "--format={lib}").stdout.split()
    assert "proto" in listed
    assert not {"tokio", "rocksdb", "cc"} & set(listed)


@pytest.mark.standard
def test_a_plain_build_has_no_test_hooks(run):
    listed = run("cargo", "tree", "--locked", "--edges=no-dev", "--prefix=none", "--format={lib}:{f}").stdout.split()
    assert {crate for crate in listed if crate.startswith("base:")} == {"base:"}
