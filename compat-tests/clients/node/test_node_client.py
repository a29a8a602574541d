"""The Node.js client, node-zookeeper-client. SUITE_ARGS go to `node --test`, as in "--test-name-pattern=watches"."""

import json
from pathlib import Path

import pytest

from harness import cases
from harness.node import node_modules

HERE = Path(__file__).parent


@pytest.mark.node
@pytest.mark.extended
@pytest.mark.row("node")
def test_suite(sandbox, subtests, describe_row):
    modules = node_modules(HERE)
    describe_row(json.loads((modules / "node-zookeeper-client/package.json").read_text())["version"])
    reporter = ["--test-reporter=junit", "--test-reporter-destination=report.xml"]
    done = sandbox.run(
        ["node", "--test", *reporter, *cases.SUITE_ARGS, *sorted(HERE.glob("test/*.test.js"))],
        env=sandbox.launcher_environment() | {"NODE_PATH": modules},
        check=False,
    )
    cases.report(subtests, cases.from_junit(*sandbox.path.glob("report.xml")), done)
