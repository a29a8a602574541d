"""The Go client, github.com/go-zookeeper/zk: the tests in this directory, and the client's own test suite.

SUITE_ARGS go to `go test`, as in "-run TestWatches".
"""

import collections
import json
import shutil
from pathlib import Path

import pytest

from harness import cases, java
from harness.project import IS_JAVA, KIND

pytestmark = [pytest.mark.go, pytest.mark.slow]

HERE = Path(__file__).parent
OUTCOMES = {"pass": "passed", "fail": "failed", "skip": "skipped"}

# Changes to the published module: the file, the old text, the new text.
PATCHES = [
    # The client parses the build date in the format of ZooKeeper 3.6, and so fails with every later release.
    ("flw.go", r"\d\d/\d\d/\d\d\d\d", r"\d\d\d\d-\d\d-\d\d"),
    ("flw.go", "01/02/2006 15:04 MST", "2006-01-02 15:04 MST"),
    # This test parses a canned response in the old format.
    ("flw_test.go", "func TestFLWSrvr(", "func disabledFLWSrvr("),
    # Moves the servers' random ports out of the range of harness/ports.py.
    ("server_help_test.go", "rand.Int31n(6000) + 10000", "rand.Int31n(2000) + 30000"),
]


def test_suite(sandbox, subtests):
    go_test(sandbox, subtests, HERE)


@pytest.mark.openssl
@pytest.mark.release
def test_suite_over_tls(sandbox, subtests, tls_environment):
    go_test(sandbox, subtests, HERE, **tls_environment)


@pytest.mark.release
@pytest.mark.row("go")
def test_upstream_suite(sandbox, subtests, describe_row):
    """Most of these tests start an ensemble of three, through zkServer.sh."""
    download = sandbox.run(["go", "mod", "download", "-json", "github.com/go-zookeeper/zk"], cwd=HERE)
    published = json.loads(download.stdout)
    disabled = sum(old.startswith("func Test") for _, old, _ in PATCHES)
    describe_row(published["Version"].removeprefix("v"), left_out=disabled)
    module = shutil.copytree(published["Dir"], sandbox.path / "zk")
    sandbox.run(["chmod", "-R", "u+w", module])
    for name, old, new in PATCHES:
        source = (module / name).read_text()
        assert old in source, f"the client's {name} has changed"
        (module / name).write_text(source.replace(old, new))
    version = java.VERSIONS[KIND if IS_JAVA else "java-3.9"]
    go_test(sandbox, subtests, module, ZOOKEEPER_BIN_PATH=HERE, ZK_VERSION=version, TMPDIR=sandbox.directory("tmp"))


def go_test(sandbox, subtests, package, **variables):
    command = ["go", "test", "-count=1", "-timeout=10m", "-json", *cases.SUITE_ARGS, "."]
    done = sandbox.run(command, cwd=package, env=sandbox.launcher_environment() | variables, check=False)
    cases.report(subtests, parse_events(done.stdout), done)


def parse_events(stdout):
    output = collections.defaultdict(str)
    for event in map(json.loads, stdout.splitlines()):
        if test := event.get("Test"):
            output[test] += event.get("Output", "")
            # A subtest that passes is counted with its parent.
            if event["Action"] in OUTCOMES and not (event["Action"] == "pass" and "/" in test):
                yield cases.Case(test, OUTCOMES[event["Action"]], output[test])
