"""Kazoo's own test suite, unmodified, except for the tests in left-out.txt. `stages.py` settles a race.

The suite is part of Kazoo's wheel, and runs in pytest processes of its own, one for each shard. SUITE_ARGS go to that
pytest, as in "-k test_lock".
"""

import os
import sys
from pathlib import Path

import kazoo.version
import pytest

from harness import cases, java, python
from harness.ports import free_ports
from harness.project import IS_JAVA, KIND

pytestmark = pytest.mark.extended

HERE = Path(__file__).parent
SITE_PACKAGES = Path(kazoo.__file__).parents[1]
# Kazoo numbers the ports of its servers from an offset, in steps of ten.
PORTS_PER_SERVER = 10
# The suite mostly sleeps. A selection is not split, because a shard without tests fails.
SHARDS = 1 if cases.SUITE_ARGS else 4
sharded = pytest.mark.parametrize("shard", [f"{number + 1}/{SHARDS}" for number in range(SHARDS)])


@pytest.mark.slow
@pytest.mark.standard
@sharded
def test_standalone(sandbox, subtests, shard):
    run_suite(sandbox, subtests, servers=1, tests=["kazoo/tests"], without=["standalone", "timed"], shard=shard)


def test_standalone_with_time_limits(sandbox, subtests):
    run_suite(sandbox, subtests, servers=1, tests=left_out(["timed"]), without=["standalone"])


def test_watches_over_tls(sandbox, subtests):
    run_suite(sandbox, subtests, servers=1, tests=["kazoo/tests/test_watchers.py"], without=["timed"], tls=True)


@pytest.mark.release
@sharded
def test_standalone_over_tls(sandbox, subtests, shard):
    without = ["standalone", "timed", "tls"]
    run_suite(sandbox, subtests, servers=1, tests=["kazoo/tests"], without=without, shard=shard, tls=True)


@pytest.mark.slow
@pytest.mark.release
@pytest.mark.row("kazoo")
@sharded
def test_ensemble(sandbox, subtests, shard, describe_row):
    describe_row(kazoo.version.__version__, left_out=len(list(left_out(["always", KIND]))))
    run_suite(sandbox, subtests, servers=3, tests=["kazoo/tests"], without=[], shard=shard)


def run_suite(sandbox, subtests, *, servers, tests, without, shard="1/1", tls=False):
    """Runs the node ids `tests`, except those in the sections `without` of left-out.txt."""
    environment = {
        "PYTHONPATH": f"{python.packages('kazoo')}:{HERE}",
        "PYTEST_PLUGINS": "shards,stages,over_tls" if tls else "shards,stages",
        "SHARD": shard,
        "TMPDIR": sandbox.directory("tmp"),
        "CI": 1,  # Enables the test that compares the server's version with ZOOKEEPER_VERSION.
        "ZOOKEEPER_VERSION": java.VERSIONS[KIND if IS_JAVA else "java-3.9"],
        "ZOOKEEPER_CLASSPATH": java.classpath(KIND) if IS_JAVA else "unused",
        "ZOOKEEPER_CLUSTER_SIZE": servers,
        "ZOOKEEPER_PORT_OFFSET": first_of_consecutive_ports(servers * PORTS_PER_SERVER),
    }
    if IS_JAVA:
        # The SASL tests use DIGEST-MD5, which recent releases refuse by default.
        environment["JAVA_TOOL_OPTIONS"] = f"-Dzookeeper.fips-mode=false {java.logging_flag(sandbox.path)}"
    else:
        environment["PATH"] = f"{sandbox.stand_in().parent}:{os.environ['PATH']}"
    command = [
        *(sys.executable, "-m", "pytest", "-c", os.devnull, "-p", "no:cacheprovider", "--timeout=180"),
        *(f"--rootdir={SITE_PACKAGES}", "--junit-xml=report.xml"),
        *(SITE_PACKAGES / test for test in tests),
        *(f"--deselect={test}" for test in left_out(["always", KIND, *without])),
        *cases.SUITE_ARGS,
    ]
    done = sandbox.run(command, env=environment, check=False)
    cases.report(subtests, cases.from_junit(*sandbox.path.glob("report.xml")), done)


def first_of_consecutive_ports(count):
    while True:
        ports = free_ports(count)
        if ports[-1] - ports[0] == count - 1:
            return ports[0]


def left_out(sections):
    """The node ids in these sections of left-out.txt."""
    section = None
    for line in (HERE / "left-out.txt").read_text().splitlines():
        entry = line.partition("#")[0].strip()
        if entry.startswith("["):
            section = entry.strip("[]")
        elif entry and section in sections:
            yield entry
