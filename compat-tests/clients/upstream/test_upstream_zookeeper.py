"""ZooKeeper's own tests, as far as they reach a server through its ports, files and settings. `zookeeper.txt` lists them.

The directory `zookeeper` has the stand-ins for the classes that start a server.
"""

import pytest

from clients.upstream.suites import JUNIT, Suite
from harness import cases, java
from harness.project import cached

pytestmark = pytest.mark.java

# The lists are for this release, whichever server is the reference.
VERSION = "3.10.0"
# The versions of that release's own build, which its tests were compiled for.
LIBRARIES = (
    f"org.apache.zookeeper:zookeeper:{VERSION}:tests",
    f"{java.JACKSON}:2.22.3",
    "com.tngtech.archunit:archunit-junit5-api:1.4.2",
    "commons-io:commons-io:2.17.0",
    "dnsjava:dnsjava:3.5.1",
    "io.netty:netty-tcnative-boringssl-static:2.0.84.Final",
    "junit:junit:4.13.2",
    "org.apache.commons:commons-collections4:4.4",
    "org.apache.kerby:kerb-simplekdc:2.0.0",
    "org.bouncycastle:bcpkix-jdk18on:1.78",
    "org.burningwave:tools:0.27.2",
    "org.eclipse.jetty:jetty-client:12.1.12",
    "org.hamcrest:hamcrest-core:2.2",
    "org.jline:jline:3.30.14",
    "org.jmockit:jmockit:1.48",
    "org.mockito:mockito-core:5.23.0",
)
# As in ZooKeeper's own build. The password is "test".
SUPER_USER = "-Dzookeeper.DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU="
# The last eighth of the tests' ports begins at 30072, above the harness's, which other tests use at the same time.
OWN_PORTS = ("-Dtest.junit.threads=8", "-Dzookeeper.junit.threadid=8")
JAAS = """\
Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_foo="bar"; };
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="foo" password="bar"; };
QuorumServer { org.apache.zookeeper.server.auth.DigestLoginModule required user_test="test"; };
QuorumLearner { org.apache.zookeeper.server.auth.DigestLoginModule required username="test" password="test"; };
"""


def resources(sandbox):
    """Generates the files that the tests expect below their working directory, and that the jar lacks."""

    def fill(directory):
        ssl = directory / "test/resources/data/ssl"
        ssl.mkdir(parents=True)
        store = ["-alias", "test", "-storepass", "testpass", "-storetype", "JKS", "-keystore"]
        key = ["-keyalg", "RSA", "-keypass", "testpass", "-validity", "36500", "-dname", "CN=localhost"]
        names = ["-ext", "SAN=dns:localhost,ip:127.0.0.1"]
        sandbox.run(["keytool", "-genkeypair", *key, *names, *store, "testKeyStore.jks"], cwd=ssl)
        sandbox.run(["keytool", "-exportcert", "-file", "test.cer", *store, "testKeyStore.jks"], cwd=ssl)
        sandbox.run(["keytool", "-importcert", "-noprompt", "-file", "test.cer", *store, "testTrustStore.jks"], cwd=ssl)
        (ssl / "test_jaas_server_auth.conf").write_text(JAAS)

    return cached("upstream-zookeeper-resources", JAAS, fill)


@pytest.fixture
def suite(sandbox):
    jars = java.release_classpath("upstream-zookeeper", VERSION, *JUNIT, *LIBRARIES, *java.NETTY, *java.JETTY_12)
    jars = [*jars.split(":"), *java.logback().split(":")]
    kerberos = "--add-opens=java.security.jgss/sun.security.krb5=ALL-UNNAMED"
    flags = [SUPER_USER, *OWN_PORTS, "-Dbuild.test.dir=.", kerberos]
    return Suite(sandbox, "zookeeper", jars, flags, sources=resources(sandbox))


@pytest.mark.standard
def test_some_classes(suite, subtests):
    cases.report(subtests, suite.run_standard())


@pytest.mark.slow
@pytest.mark.release
@pytest.mark.namespaces
@pytest.mark.timeout(5400)
@pytest.mark.row("upstream-zookeeper")
def test_all_classes(suite, subtests, describe_row):
    suite.report_row(subtests, describe_row, VERSION)
