"""Fault injection in the style of Jepsen: kills, freezes, partitions, packet loss and delay, and bad disks.

The profile "zones" delays all links between members throughout, and has only kills and hand-overs. Both
profiles run with and without early commits.

Each round runs in its own namespaces (run_round.py). A failed round keeps the clients' history, the nemesis's log, and
the servers' logs and data.

SEED            the seed of the first round, which determines its schedule of faults
FAULT_ROUNDS    rounds for each mix, with consecutive seeds (default: 1)
FAULT_SECONDS   how long each round injects faults at least (default: 60); a round of "zones" takes a third of that
"""

import os
import re
import shutil
import sys

import pytest

from ensemble.mixes import mixes
from harness import java
from harness.needs import UNSHARE
from harness.project import FERROKEEPER, ROOT, SEED, TARGET, TESTS

ROUNDS = int(os.environ.get("FAULT_ROUNDS", 1))
SECONDS = float(os.environ.get("FAULT_SECONDS", 60))


@pytest.mark.namespaces
@pytest.mark.seeded
@pytest.mark.slow
@pytest.mark.timeout(ROUNDS * (SECONDS + 780))
# Java servers restart slowly, so a mixed round takes longer.
@mixes(quick=["ferrokeeper"], release=["java,ferrokeeper,ferrokeeper"])
@pytest.mark.parametrize(
    ("profile", "seconds"),
    [
        pytest.param("all", SECONDS, id="all"),
        pytest.param("zones", SECONDS / 3, id="zones", marks=pytest.mark.extended),
    ],
)
@pytest.mark.parametrize(
    "early_commits", [pytest.param("false", id="default"), pytest.param("true", id="early", marks=pytest.mark.extended)]
)
def test_faults(sandbox, subtests, record_property, mix, profile, seconds, early_commits):
    record_property("faults", run_rounds(sandbox, subtests, mix.participants(3), profile, seconds, early_commits))


@pytest.mark.namespaces
@pytest.mark.release
@pytest.mark.timeout(ROUNDS * (SECONDS + 780) + 3000)
@pytest.mark.xdist_group("cargo")
def test_faults_with_overflow_checks(sandbox, subtests):
    """The debug build panics where a release lets an integer wrap."""
    sandbox.run(["cargo", "build", "--locked", "--package=ferrokeeper"], cwd=ROOT, env={"CARGO_TARGET_DIR": TARGET})
    program = shutil.copy(TARGET / "debug/ferrokeeper", sandbox.path)
    run_rounds(sandbox, subtests, ["ferrokeeper"] * 3, "all", SECONDS, "false", program)


def run_rounds(sandbox, subtests, kinds, profile, seconds, early_commits, program=FERROKEEPER):
    """Returns the number of faults."""
    for kind in set(kinds) - {"ferrokeeper"}:
        java.classpath(kind)  # The round cannot download anything.
    env = {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin", "TMPDIR": sandbox.path, "FERROKEEPER": program}
    faults = 0
    for seed in range(SEED, SEED + ROUNDS):
        with subtests.test(f"seed {seed}"):
            directory = sandbox.directory(f"seed-{seed}")
            arguments = [directory, profile, early_commits, seed, seconds, *kinds]
            command = [sys.executable, "-m", "ensemble.faults.run_round", *arguments]
            report = sandbox.run([*UNSHARE, *command], cwd=TESTS, env=env).stdout
            print(report)
            faults += int(re.search(r"^(\d+) faults: ", report, re.M)[1])
            shutil.rmtree(directory)
    return faults
