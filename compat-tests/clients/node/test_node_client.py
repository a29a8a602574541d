"""The Node.js client, node-zookeeper-client. SUITE_ARGS go to `node --test`, as in "--test-name-pattern=watches"."""

from pathlib import Path

import pytest

from harness import cases
from harness.node import node_modules

HERE = Path(__file__).parent


@pytest.mark.node
@pytest.mark.extended
def test_suite(sandbox, subtests):
    reporter = ["--test-reporter=junit", "--test-reporter-destination=report.xml"]
    done = sandbox.run(
        ["node", "--test", *reporter, *cases.SUITE_ARGS, *sorted(HERE.glob("test/*.test.js"))],
        env=sandbox.launcher_environment() | {"NODE_PATH": node_modules(HERE)},
        check=False,
    )
    cases.report(subtests, cases.from_junit(*sandbox.path.glob("report.xml")), done)
