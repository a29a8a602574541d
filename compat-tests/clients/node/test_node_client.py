"""The Node.js client, node-zookeeper-client. SUITE_ARGS go to `node --test`, as in "--test-name-pattern=watches"."""

import shutil
from pathlib import Path

import pytest

from harness import cases
from harness.project import cached

HERE = Path(__file__).parent


@pytest.fixture
def node_modules(sandbox):
    """The packages of package-lock.json, installed outside the source tree."""

    def install(directory):
        for name in ("package.json", "package-lock.json"):
            shutil.copy(HERE / name, directory)
        sandbox.run(["npm", "ci", "--no-audit", "--no-fund"], cwd=directory)

    return cached("node-client", (HERE / "package-lock.json").read_text(), install) / "node_modules"


@pytest.mark.node
def test_suite(sandbox, subtests, node_modules):
    reporter = ["--test-reporter=junit", "--test-reporter-destination=report.xml"]
    done = sandbox.run(
        ["node", "--test", *reporter, *cases.SUITE_ARGS, *sorted(HERE.glob("test/*.test.js"))],
        env=sandbox.launcher_environment() | {"NODE_PATH": node_modules},
        check=False,
    )
    cases.report(subtests, cases.from_junit(*sandbox.path.glob("report.xml")), done)
