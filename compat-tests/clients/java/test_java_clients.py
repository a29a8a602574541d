"""The official Java client, its older releases, and Apache Curator: one JUnit run for each Maven module.

SUITE_ARGS go to JUnit's console launcher, as in "--include-classname .*WatchTest".
"""

import hashlib
import re
from pathlib import Path

import pytest

from harness import cases, java
from harness.project import cached, lock

pytestmark = pytest.mark.java

HERE = Path(__file__).parent
MODULES = [
    pytest.param("client-current", marks=[pytest.mark.standard, pytest.mark.row("java")]),
    pytest.param("curator", marks=[pytest.mark.standard, pytest.mark.row("curator")]),
    "client-3.8",
    "client-3.6",
    "client-3.4",
]


@pytest.fixture
def build(sandbox):
    """Maven's output, with a directory for each module. Compiled again when a source file changes."""

    def compile_modules(directory):
        command = ["mvn", "-q", "-B", f"-Dcompat.build={directory}", "test-compile", "dependency:build-classpath"]
        with lock("maven"):
            sandbox.run(command, cwd=HERE, env=java.maven_environment())

    sources = sorted(path for path in HERE.rglob("*") if path.suffix in (".java", ".properties", ".xml"))
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sources)).hexdigest()
    return cached("java-clients", digest, compile_modules)


@pytest.mark.parametrize("module", MODULES)
def test_junit_suite(sandbox, subtests, build, module, describe_row):
    library = "curator-recipes" if module == "curator" else "zookeeper"
    describe_row(re.search(rf"/{library}-([\d.]+)\.jar", (build / module / "classpath").read_text())[1])
    run_suite(sandbox, subtests, build, module, sandbox.launcher_environment())


@pytest.mark.openssl
@pytest.mark.release
@pytest.mark.parametrize("module", ["client-current", "curator", "client-3.8", "client-3.6"])
def test_junit_suite_over_tls(sandbox, subtests, build, module, tls_environment):
    options = [
        "-Dzookeeper.client.secure=true",
        "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty",
        f"-Dzookeeper.ssl.trustStore.location={tls_environment['TLS_CA']}",
    ]
    run_suite(sandbox, subtests, build, module, tls_environment, options, [java.maven_classpath("netty", *java.NETTY)])


def run_suite(sandbox, subtests, build, module, environment, options=(), libraries=()):
    classes = build / module / "test-classes"
    dependencies = (build / module / "classpath").read_text()
    jvm = [
        "java",
        "-ea",
        "-Xmx512m",
        *java.SHORT_JVM,
        *options,
        "-cp",
        ":".join([str(classes), dependencies, *libraries]),
    ]
    junit = ["org.junit.platform.console.ConsoleLauncher", "execute", "--disable-ansi-colors", "--reports-dir=reports"]
    done = sandbox.run(
        [*jvm, *junit, f"--scan-classpath={classes}", *cases.SUITE_ARGS],
        env=environment,
        check=False,
    )
    cases.report(subtests, cases.from_junit(*sandbox.path.glob("reports/TEST-*.xml")), done)
