"""Follows "Migrate an ensemble with SASL" and "Go back to ZooKeeper", with ZooKeeper 3.8.4 and a real JMX exporter.

Members and clients log in by DIGEST-MD5. The JAAS file, the super user and the exporter are flags in `java.env`. That
file and the settings for Prometheus come from the page, with the test's paths and ports.
"""

import contextlib
import http.client
import re

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import make_acl

from harness import jaas, java
from harness.ensemble import Ensemble, Member
from harness.ports import free_port
from harness.project import FERROKEEPER
from harness.server import MAIN_CLASS, SUPER_DIGEST, SUPER_PASSWORD
from harness.waiting import PATIENCE, eventually
from operations.admin import prometheus
from operations.handbook.pages import HANDBOOK, blocks
from operations.trial.recording import tcpdump, trial
from security.sasl import REQUIRED, quorum_sections

pytestmark = pytest.mark.java

EXPORTER = "jmx_prometheus_javaagent"
SETTINGS = REQUIRED | {
    "authProvider.sasl": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    "DigestAuthenticationProvider.superDigest": None,
    "snapshotSizeFactor": -1,
    "initLimit": 120,
    "syncLimit": 120,
}
# What ZooKeeper's start script does with java.env. packages/test_switch.py runs the script itself.
START = 'unset JAVA_HOME && . ./java.env && exec "${JAVA_HOME:+$JAVA_HOME/bin/}java" $SERVER_JVMFLAGS "$@"'


def zookeeper():
    return java.release_classpath("zookeeper", "3.8.4")


def exporter():
    jars = java.maven_classpath("jmx-exporter", f"io.prometheus.jmx:{EXPORTER}:1.0.1").split(":")
    return next(jar for jar in jars if f"/{EXPORTER}-" in jar)


def example(section, replacements):
    """The first code block of a section of migration.md. Each regular expression must match once."""
    code = next(block.code for block in blocks(HANDBOOK / "migration.md") if block.section == section)
    for pattern, replacement in replacements.items():
        code, count = re.subn(pattern, str(replacement), code)
        assert count == 1, f"{pattern} in {code}"
    return code


class SecuredMember(Member):
    """Runs whatever `java.env` names."""

    def install(self):
        self.metrics_port = free_port()
        lines = example("replace-a-jmx-exporter", {"7070": self.metrics_port}).splitlines()
        self.provider = dict(line.split("=") for line in lines) | {"metricsProvider.httpHost": "127.0.0.1"}
        rules = self.write("jmx.yaml", 'includeObjectNames: ["java.lang:type=Threading"]\n')
        login = jaas.flag(self.directory, **quorum_sections(), Server=jaas.digest(user_orders="secret"))
        self.own_flags = {
            r"/opt/zookeeper/conf/jaas\.conf": login.partition("=")[2],
            r"super:\S+": SUPER_DIGEST,
            r"/opt/jmx_prometheus_javaagent\.jar=7070": f"{exporter()}=127.0.0.1:{self.metrics_port}",
            r"/opt/zookeeper/conf/jmx\.yaml": rules,
        }
        self.write_java_env(None)

    def write_java_env(self, java_home):
        switch = {"JAVA_HOME=.*": f"JAVA_HOME={java_home}" if java_home else ""}
        self.write("java.env", example("migrate-an-ensemble-with-sasl", self.own_flags | switch))

    def command(self):
        options = [*java.TEST_JVM, java.logging_flag(self.directory), "-cp", zookeeper()]
        return ["sh", "-c", START, "sh", *options, MAIN_CLASS, self.config]

    def switch(self, java_home):
        """Restarts the member as Ferrokeeper in that directory, or else as Java."""
        self.stop()
        self.kind = "ferrokeeper" if java_home else "java"
        self.write_java_env(java_home)
        self.edit(self.provider if java_home else dict.fromkeys(self.provider))
        self.start()

    def metrics(self):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.metrics_port, timeout=PATIENCE)) as port:
            port.request("GET", "/metrics")
            return port.getresponse().read().decode()


class SecuredEnsemble(Ensemble[SecuredMember]):
    member = SecuredMember


@pytest.fixture
def ensemble(sandbox):
    ensemble = sandbox.ensemble(["java"] * 3, settings=SETTINGS, cls=SecuredEnsemble, start=False)
    for member in ensemble:
        member.install()
    return ensemble.start()


@contextlib.contextmanager
def connected(servers, **options):
    forever = {"max_tries": -1, "max_delay": 1}
    client = KazooClient(servers.connect_string, timeout=60, connection_retry=forever, command_retry=forever, **options)
    client.start(timeout=PATIENCE)
    try:
        yield client
    finally:
        client.stop()
        client.close()


class Application:
    """Writes znodes that only its own login may use."""

    def __init__(self, client):
        self.client, self.written = client, []

    def write(self, count):
        for number in range(len(self.written), len(self.written) + count):
            self.client.retry(self.client.ensure_path, f"/orders/{number}")
            self.written.append(str(number))


@pytest.fixture
def application(ensemble):
    login = {"mechanism": "DIGEST-MD5", "username": "orders", "password": "secret"}
    with connected(ensemble, sasl_options=login, default_acl=[make_acl("sasl", "orders", all=True)]) as client:
        yield Application(client)


def assert_protects(member, application):
    """The member has the application's writes and its lock, and shows them to the super user but not to a stranger."""
    with connected(member, auth_data=[("digest", SUPER_PASSWORD)]) as administrator:
        administrator.sync("/")
        assert set(administrator.get_children("/orders")) == set(application.written)
        [holder] = administrator.get_children("/lock")
        assert administrator.exists(f"/lock/{holder}").ephemeralOwner == application.client.client_id[0]
    with connected(member) as stranger, pytest.raises(NoAuthError):
        stranger.get_children("/orders")


@pytest.mark.slow
def test_client_holds_its_lock_there_and_back(sandbox, ensemble, application):
    assert application.client.Lock("/lock").acquire()
    session = application.client.client_id[0]
    application.write(10)

    for java_home in (sandbox.stand_in().parent.parent, None):
        for member in [*ensemble.followers(), ensemble.leader()]:
            member.switch(java_home)
            sandbox.run([FERROKEEPER, "ensemble", "--server", member.config, "--wait", "10m"])
            application.write(10)

            assert ("ferrokeeper" if java_home else "3.8.4") in member.status()["Zookeeper version"]
            assert ("ferrokeeper_build_info" if java_home else "jmx_scrape_duration_seconds") in member.metrics()
            assert_protects(member, application)
            assert application.client.client_id[0] == session


@pytest.mark.tcpdump
def test_trial_says_how_to_get_a_verdict_with_logins(sandbox, ensemble, application):
    leader, (follower, _) = ensemble.leader(), ensemble.followers()

    def report_of(capture):
        mark = str(capture).encode()
        application.client.create("/end-of-capture-", mark, sequence=True)
        eventually("all writes in the log", lambda: follower.on_disk(mark))
        return trial(sandbox, follower.config, capture)

    application.write(1)
    with tcpdump(sandbox, ensemble) as capture:
        application.write(100)
    report = report_of(capture)
    assert report["verdict"] == "inconclusive", report
    assert any("help migration the-trial-lacks-the-logins" in doubt for doubt in report["doubts"]), report

    with tcpdump(sandbox, ensemble) as capture:
        leader.stop()
        leader.spawn()
        ensemble.wait_serving()
        application.write(200)
    report = report_of(capture)
    assert report["verdict"] == "ready after these steps", report
    [advice] = [step for step in report["steps"] if "metricsProvider.className" in step]
    assert "only once this server has left Java" in advice


@pytest.mark.parametrize("key", ["metricsProvider.className", "autopurge.purgeInterval"])
def test_java_starts_only_after_a_change_is_undone(sandbox, key):
    change, undo = {
        "metricsProvider.className": (prometheus.settings(), dict.fromkeys(prometheus.settings())),
        "autopurge.purgeInterval": ({key: "2d"}, {key: 48}),
    }[key]
    server = sandbox.server(change | {"memory.limit": "1g"}, "ferrokeeper", classpath=zookeeper())
    server.session().ensure("/kept")
    server.stop()

    server.kind = "java"
    assert server.spawn().wait_exit() != 0
    server.edit(undo)
    assert server.start().session().exists("/kept")
