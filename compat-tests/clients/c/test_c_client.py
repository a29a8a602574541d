"""The multithreaded C client, libzookeeper_mt, as Debian ships it. SUITE_ARGS are the names of the cases to run."""

import re
from pathlib import Path

import pytest

from clients.c import library
from harness import cases

HERE = Path(__file__).parent
CFLAGS = ["-std=gnu23", "-O1", "-g", "-Wall", "-Wextra", "-Werror", "-DTHREADED"]


@pytest.mark.c_client
@pytest.mark.extended
@pytest.mark.row("c")
def test_suite(sandbox, subtests, describe_row):
    macros = sandbox.run(["cc", "-E", "-dM", "-"], input="#include <zookeeper/zookeeper_version.h>").stdout
    describe_row(re.search(r'ZOO_VERSION "(.+)"', macros)[1])
    run_suite(sandbox, subtests, ["-lzookeeper_mt"], sandbox.launcher_environment())


@pytest.mark.c_client
@pytest.mark.java
@pytest.mark.libssl
@pytest.mark.openssl
def test_suite_over_tls(sandbox, subtests, tls_environment):
    run_suite(sandbox, subtests, library.with_tls(sandbox), tls_environment)


def run_suite(sandbox, subtests, client_options, environment):
    program = sandbox.path / "suite"
    sandbox.run(["cc", *CFLAGS, "-o", program, *HERE.glob("*.c"), *client_options, "-lpthread"])
    environment["JVMFLAGS"] += " -Dznode.container.checkIntervalMs=500"
    done = sandbox.run([program, *cases.SUITE_ARGS], env=environment, check=False)
    cases.report(subtests, parse_results(done.stdout), done)


def parse_results(stdout):
    for output, result, name in re.findall(r"(.*?)^(pass|fail) (\w+)$", stdout, re.M | re.S):
        yield cases.Case(name, "passed" if result == "pass" else "failed", output.strip())
