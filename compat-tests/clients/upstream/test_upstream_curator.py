"""Curator's own tests of its client, framework and recipes, unmodified. `curator.txt` says which of them run."""

import pytest

from clients.upstream.suites import JUNIT, Suite
from harness import cases, java

pytestmark = pytest.mark.java

VERSION = "5.9.0"
MODULES = ("client", "framework", "recipes")
LIBRARIES = (
    f"org.apache.curator:curator-test:{VERSION}",
    f"{java.JACKSON}:2.23.1",
    "com.fasterxml.jackson.dataformat:jackson-dataformat-yaml:2.23.1",
    "org.apache.commons:commons-math:2.2",
    "org.assertj:assertj-core:3.27.7",
    "org.awaitility:awaitility:4.4.1",
    "org.mockito:mockito-core:5.25.0",
)
# A case that fails can leave a thread of the common pool blocked. On two cores that is the only one, and every retry fails.
SPARE_THREADS = "-Djava.util.concurrent.ForkJoinPool.common.parallelism=32"


@pytest.fixture
def suite(sandbox):
    # The plain jars have a renamed Guava, which the tests were not compiled for.
    own = [f"org.apache.curator:curator-{module}:{VERSION}:{kind}" for module in MODULES for kind in ("osgi", "tests")]
    jars = java.release_classpath("upstream-curator", java.VERSIONS["java"], *JUNIT, *own, *LIBRARIES, *java.NETTY)
    plain = tuple(f"curator-{module}-{VERSION}.jar" for module in MODULES)
    jars = [jar for jar in jars.split(":") if not jar.endswith(plain)]
    return Suite(sandbox, "curator", [*jars, *java.logback().split(":")], [SPARE_THREADS])


@pytest.mark.standard
def test_some_classes(suite, subtests):
    cases.report(subtests, suite.run_standard())


@pytest.mark.slow
@pytest.mark.release
@pytest.mark.namespaces
@pytest.mark.timeout(5400)
@pytest.mark.row("upstream-curator")
def test_all_classes(suite, subtests, describe_row):
    suite.report_row(subtests, describe_row, VERSION)
