"""The multithreaded C client, libzookeeper_mt, as Debian ships it. SUITE_ARGS are the names of the cases to run."""

import os
import re
from pathlib import Path

import pytest

from harness import cases

HERE = Path(__file__).parent
CFLAGS = ["-std=gnu11", "-O1", "-g", "-Wall", "-Wextra", "-Werror", "-DTHREADED"]


@pytest.mark.c_client
def test_suite(sandbox, subtests):
    program = sandbox.path / "suite"
    sandbox.run(["cc", *CFLAGS, "-o", program, *HERE.glob("*.c"), "-lzookeeper_mt", "-lpthread"])
    flags = os.environ.get("JVMFLAGS", "") + " -Dznode.container.checkIntervalMs=500"
    environment = sandbox.launcher_environment() | {"JVMFLAGS": flags}
    done = sandbox.run([program, *cases.SUITE_ARGS], env=environment, check=False)
    cases.report(subtests, parse_results(done.stdout), done)


def parse_results(stdout):
    for output, result, name in re.findall(r"(.*?)^(pass|fail) (\w+)$", stdout, re.M | re.S):
        yield cases.Case(name, "passed" if result == "pass" else "failed", output.strip())
