"""Sends the same generated operations to a Java server and to Ferrokeeper. All responses and notifications must match.

The Rust program in this directory does the work. Each script of about 250 operations is a case. A script that shows a
difference is shrunk, and saved in the test's directory.

SEED                   generates other scripts
DIFFERENTIAL_OPS       the number of operations of each selected test
DIFFERENTIAL_REPLAY    a saved script, which the selected test plays and shrinks instead of generated ones
SUITE_ARGS             more options of the program (see src/main.rs), such as "--times 100 --shrinks 0"
"""

import os

import pytest

from harness import cases
from harness.needs import built_program
from harness.project import KIND, ROOT, SEED, TESTS

pytestmark = pytest.mark.differential

OPS = os.environ.get("DIFFERENTIAL_OPS")
REPLAY = os.environ.get("DIFFERENTIAL_REPLAY")


@pytest.fixture
def differential(sandbox, subtests):
    """Runs the program with these options, and reports its cases."""

    def run(*options):
        command = [built_program("differential"), "--launcher", TESTS / "harness/launch", "--directory", sandbox.path]
        command += [*options, *cases.SUITE_ARGS]
        done = sandbox.run(command, env=sandbox.launcher_environment(), check=False)
        cases.report(subtests, cases.from_libtest(done.stdout), done)

    return run


@pytest.fixture
def compare(differential):
    """Compares two servers or ensembles. `coverage` also requires that the scripts reached what `config` is for."""

    def run(config, ops, *, left="java", right=KIND, seed=SEED, coverage=False):
        options = ["--left", left, "--right", right, "--config", config, "--ops", OPS or ops, "--seed", seed]
        if coverage and int(OPS or ops) >= ops:
            options.append("--coverage")
        if REPLAY:
            options += ["--replay", ROOT / REPLAY]
        differential(*options)

    return run


@pytest.mark.java
@pytest.mark.slow
@pytest.mark.standard
def test_plain(compare):
    compare("plain", 30_000, coverage=True)


@pytest.mark.java
@pytest.mark.release
@pytest.mark.seeded
@pytest.mark.slow
def test_more_plain_scripts(compare):
    compare("plain", 48_000, seed=SEED + 1)


@pytest.mark.java
def test_enforced_quotas(compare):
    compare("quota", 12_000, coverage=True)


@pytest.mark.java
def test_sha256_digest_authentication(compare):
    compare("sha256", 10_000)


@pytest.mark.java
def test_clickhouse_keeper_extensions(compare):
    """Java does not have them: a model (src/keeper) translates each extended request into ordinary ones."""
    compare("keeper", 3_000, right="ferrokeeper", coverage=True)


@pytest.mark.java
@pytest.mark.parametrize(("config", "ops"), [("plain", 2_270), ("quota", 350), ("sha256", 290), ("keeper", 90)])
def test_against_zookeeper_3_9(compare, config, ops):
    compare(config, ops, left="java-3.9", right="ferrokeeper")


def test_requests_that_harm_a_java_server(differential):
    differential("--defects", "--right", "ferrokeeper")


@pytest.mark.java
@pytest.mark.release
@pytest.mark.parametrize(
    "members", ["ferrokeeper,ferrokeeper,ferrokeeper", "java,ferrokeeper,ferrokeeper", "ferrokeeper,java,java"]
)
def test_ensembles(compare, members):
    """The first member leads. 3.8 cannot take part: its notifications have no zxid, and it rejects newer watch types."""
    compare("plain", 1_500, left="java,java,java", right=members)
