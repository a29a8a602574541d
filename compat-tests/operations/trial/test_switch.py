"""A verdict of `ferrokeeper trial` is a prediction, and this table carries it out.

Each row installs Java servers, captures their clients, takes the verdict, and then switches whatever the verdict is. After
"ready" everything must work. After "not ready" the switch must fail, and the row's remedy must repair it. "Inconclusive"
predicts nothing: its rows show what the trial could not see.
"""

import contextlib
import os
import socket
import ssl
from typing import NamedTuple

import pytest

from harness import jaas, java, wire
from harness.authority import Authority
from harness.ports import free_port
from harness.server import MAIN_CLASS, Server
from harness.waiting import eventually
from operations.admin.helpers import HOUR_MS
from operations.trial import workload
from operations.trial.recording import tcpdump, trial
from security import digest_md5
from security.tls import pki

pytestmark = [pytest.mark.java, pytest.mark.tcpdump, pytest.mark.root]

READY, AFTER_STEPS, INCONCLUSIVE, NOT_READY = "ready", "ready after these steps", "inconclusive", "not ready"
WORKS, EXITS, STAYS_OUT, CLIENT_FAILS = "works", "a server exits", "a member stays out", "a client fails"
NOBODY, DATA_GROUP = 65534, 4242
SASL = 102
EPHEMERAL, SEQUENTIAL = 1, 2
AUTH_PACKAGE = "org.apache.zookeeper.server.auth"
NETTY = {"serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory"}
# These leave the trial no step to ask for.
SETTINGS = {"autopurge.purgeInterval": 0, "memory.limit": "1g", "preAllocSize": 64, "maxSessionTimeout": HOUR_MS}


class Installed(Server):
    """A standalone server whose start script may choose a main class, and the user nobody."""

    main_class = MAIN_CLASS
    is_nobody = False

    def command(self):
        command = [self.main_class if word == MAIN_CLASS else word for word in super().command()]
        if not self.is_nobody:
            return command
        # The jars may be in root's home directory.
        reads = "-all" if self.kind == "ferrokeeper" else "+dac_read_search"
        user = f"--reuid={NOBODY} --regid={NOBODY} --groups={DATA_GROUP} --inh-caps={reads} --ambient-caps={reads}"
        return ["setpriv", *user.split(), *command]


class Site:
    """An installation with its clients. Each server has one client that keeps its session throughout."""

    def __init__(self, sandbox):
        self.sandbox = sandbox
        self.servers, self.residents, self.captures = [], [], []
        self.client = lambda server: True  # A further client of the last server, which returns whether it was served.
        self.refusal = None  # What a member logs when it cannot connect to another.
        self.remedy = None

    def standalone(self, settings=None, kind="java", **options):
        self.servers = [self.sandbox.server(SETTINGS | (settings or {}), kind, start=False, cls=Installed, **options)]
        return self.servers[0]

    def ensemble(self, size, settings=None, kind="java", **options):
        settings = SETTINGS | {"syncLimit": 120, "initLimit": 120, "snapshotSizeFactor": -1} | (settings or {})
        self.servers = list(self.sandbox.ensemble([kind] * size, settings=settings, start=False, **options))

    def set(self, settings):
        for server in self.servers:
            server.settings |= settings
            server.configure()

    def run(self, captured=None):
        """Starts Java, and runs the clients while each of the `captured` servers (default: all) has its own tcpdump."""
        assert self.start([server for server in self.servers if not server.running()]) == WORKS
        with contextlib.ExitStack() as stack:
            for server in self.servers if captured is None else captured:
                self.captures.append(stack.enter_context(tcpdump(self.sandbox, [server])))
            self.residents = [server.connect(HOUR_MS) for server in self.servers]
            for number in range(40):
                for resident in self.residents:
                    path = resident.create(f"/{resident.session.id}-{number}", b"value", EPHEMERAL)
                    assert resident.read(path) and resident.exists(path)
            assert self.client(self.servers[-1]), "Java serves the client"
        self.residents[0].create("/end-of-capture")
        eventually("all writes in the log", lambda: self.servers[0].on_disk(b"/end-of-capture"))

    def start(self, servers):
        def outcome():
            if not all(server.running() for server in servers):
                return EXITS
            if all(server.mode() for server in self.servers):
                return WORKS
            switched = (server for server in servers if server.kind == "ferrokeeper")
            return self.refusal and any(self.refusal in server.log() for server in switched) and STAYS_OUT

        for server in servers:
            server.spawn()
        result = eventually("the servers to serve, or to fail", outcome, interval=0.2)
        for server in servers:
            server.may_exit = result == EXITS
        return result

    def replace(self, servers):
        for server in servers:
            server.stop()
            server.kind, server.stand_in = "ferrokeeper", self.sandbox.stand_in()
        return self.start(servers)

    def switch(self):
        """Replaces one server at a time, the leader last, and says how that ends."""
        for server in sorted(self.servers, key=lambda server: server.mode() == "leader"):
            if (outcome := self.replace([server])) != WORKS:
                return outcome
        return self.use()

    def use(self):
        for server, resident in zip(self.servers, self.residents, strict=True):
            resumed = server.connect(session=resident.session)
            resumed.create("/after-", flags=SEQUENTIAL)
            assert resumed.read(f"/{resident.session.id}-39")[0] == b"value"
        try:
            return WORKS if self.client(self.servers[-1]) else CLIENT_FAILS
        except wire.Lost:
            return CLIENT_FAILS


class Row(NamedTuple):
    install: object
    verdict: str
    reason: str
    outcome: str


ROWS = []


def row(verdict, reason="", outcome=WORKS):
    """Adds an installation to the table. The report must have `reason` among the reasons for its verdict."""
    return lambda install: ROWS.append(Row(install, verdict, reason, outcome))


# -- parts of installations --


def succeeds(server, op, body):
    """Whether a new client's request succeeds."""
    connection = server.connect()
    connection.send(op, body)
    if any(connection.frame()[12:16]):
        return False
    connection.close()
    return True


def large_multi_read(server):
    return succeeds(server, workload.MULTI_READ, workload.multi(*[(wire.GET, wire.text("/zookeeper") + b"\0")] * 1001))


def sasl_login(server):
    connection = server.connect()
    error, challenge = connection.call(SASL, wire.blob(b""))
    if not error:
        token = digest_md5.response(challenge.blob(), "bob", "secret", "bob", digest_md5.CLIENT_URI)
        error, _ = connection.call(SASL, wire.blob(token))
    if not error:
        connection.close()
    return not error


def with_sasl(site, server):
    jaas.flag(server.directory, Server=jaas.digest(user_bob="secret"))
    # The trial runs in another directory.
    server.flags.append("-Djava.security.auth.login.config=jaas.conf")
    server.settings |= {"authProvider.1": f"{AUTH_PACKAGE}.SASLAuthenticationProvider", "fips-mode": "false"}
    site.client = sasl_login


def tls_client(port, context):
    def transport(address, patience):
        return context.wrap_socket(socket.create_connection(address, patience))

    def client(_):
        wire.Connection(port, HOUR_MS, transport=transport).close()
        return True

    return client


def member_tls(site, *extensions, address="127.0.0.1"):
    """The settings for members that share a new certificate."""
    directory = site.sandbox.directory("pki")
    issuer = pki.Pki(directory)
    root = issuer.issue("Root", None, pki.IS_CA)
    names = pki.extension(pki.ALTERNATIVE_NAMES, pki.sequence(pki.der(0x87, socket.inet_aton(address))))
    member = issuer.issue("Member", root, names, *extensions)
    (directory / "member.pem").write_text(member.key.read_text() + pki.pem(member.certificate))
    (directory / "root.pem").write_text(pki.pem(root.certificate))
    return {
        "sslQuorum": "true",
        "ssl.quorum.keyStore.location": directory / "member.pem",
        "ssl.quorum.trustStore.location": directory / "root.pem",
    }


def of_nobody(site, data_mode):
    """A server whose user owns `version-2`, and is in the group of `dataDir`."""
    server = site.standalone()
    server.is_nobody = True
    site.sandbox.path.chmod(0o755)
    (server.data / "version-2").mkdir(parents=True)
    os.chown(server.data / "version-2", NOBODY, NOBODY)
    os.chown(server.data, 0, DATA_GROUP)
    server.data.chmod(data_mode)
    return server


def snapshots(server):
    return list(server.data.glob("version-2/snapshot.*"))


def run_3_4(site, whitelist):
    settings = {"4lw.commands.whitelist": whitelist, "snapCount": 10}
    server = site.standalone(settings, classpath=java.release_classpath("zookeeper", "3.4.14"))
    # 3.4 has no initial snapshot and no digests. The trial needs a snapshot to begin with, and one to compare.
    writer = server.start().connect()
    eventually("snapshots", lambda: writer.create("/n", flags=SEQUENTIAL) and len(snapshots(server)) > 3)
    writer.close()
    site.client = lambda server: server.four_letter("ruok") == "imok"
    site.run()


# -- the table --


@row(READY)
def standalone_main_class(site):
    site.standalone().main_class = "org.apache.zookeeper.server.ZooKeeperServerMain"
    site.run()


@row(READY)
def release_3_8_with_netty_on_all_addresses(site):
    site.standalone(NETTY | {"clientPortAddress": None}, "java-3.8")
    site.run()


@row(READY)
def release_3_4_with_a_whitelist(site):
    run_3_4(site, "ruok,srvr")


@row(READY)
def user_writes_through_a_group(site):
    of_nobody(site, 0o775)
    site.run()


@row(READY)
def three_members_with_tls_and_three_captures(site):
    site.ensemble(3, member_tls(site))
    site.run()


@row(AFTER_STEPS, "-Xmx")
def heap_limit(site):
    site.standalone({"memory.limit": None})
    site.run()


@row(AFTER_STEPS, "relies on MD5")
def clients_with_passwords(site):
    with_sasl(site, site.standalone())
    site.run()


@row(NOT_READY, "Cannot write to", EXITS)
def data_dir_of_root(site):
    server = of_nobody(site, 0o755)
    site.run()
    site.remedy = lambda: server.data.chmod(0o775)


@row(NOT_READY, "jaas.conf may not be read", EXITS)
def jaas_file_that_only_root_may_read(site):
    server = of_nobody(site, 0o775)
    with_sasl(site, server)
    site.run()
    (server.directory / "jaas.conf").chmod(0o600)
    site.remedy = lambda: (server.directory / "jaas.conf").chmod(0o644)


@row(NOT_READY, "is not expanded", EXITS)
def password_from_a_property(site):
    server = site.standalone(flags=["-Dbob=secret"])
    with_sasl(site, server)
    jaas.flag(server.directory, Server=jaas.digest(user_bob="${bob}"))
    site.run()
    site.remedy = lambda: jaas.flag(server.directory, Server=jaas.digest(user_bob="secret"))


@row(NOT_READY, "ZooKeeperServerMain", EXITS)
def standalone_main_class_with_server_lines(site):
    lines = {f"server.{number}": f"127.0.0.1:{free_port()}:{free_port()}" for number in (1, 2, 3)}
    server = site.standalone(lines | {"initLimit": 5, "syncLimit": 2})
    server.main_class = "org.apache.zookeeper.server.ZooKeeperServerMain"
    server.data.mkdir()
    (server.data / "myid").write_text("1")
    site.run()
    site.remedy = lambda: site.set(dict.fromkeys(lines))


@row(NOT_READY, "memory.limit", EXITS)
def invalid_setting_that_java_ignores(site):
    site.standalone({"memory.limit": "plenty"})
    site.run()
    site.remedy = lambda: site.set(SETTINGS)


@row(NOT_READY, "fips-mode=false", CLIENT_FAILS)
def passwords_in_fips_mode(site):
    with_sasl(site, site.standalone(kind="java-3.9.5"))
    site.set({"fips-mode": "true"})
    site.run()
    site.remedy = lambda: site.set({"fips-mode": "false"})


@row(NOT_READY, "KeyAuthenticationProvider", CLIENT_FAILS)
def provider_that_needs_a_jvm(site):
    server = site.standalone({"authProvider.1": f"{AUTH_PACKAGE}.KeyAuthenticationProvider"})
    site.run()
    site.client = lambda server: succeeds(server, workload.AUTH, bytes(4) + wire.text("key") + wire.text("1"))
    assert site.client(server)


@row(NOT_READY, "4lw.commands.whitelist", CLIENT_FAILS)
def release_3_4_without_a_whitelist(site):
    run_3_4(site, None)
    site.remedy = lambda: site.set({"4lw.commands.whitelist": "ruok"})


@row(NOT_READY, "multiRead.maxOps", CLIENT_FAILS)
def large_read_in_the_capture_of_another_member(site):
    site.ensemble(2, kind="java-3.9.5")
    site.client = large_multi_read
    site.run()
    site.remedy = lambda: site.set({"multiRead.maxOps": 2000})


@row(NOT_READY, "member.pem", STAYS_OUT)
def malformed_member_certificate(site):
    path_length = pki.extension(pki.BASIC_CONSTRAINTS, pki.sequence(pki.der(pki.INTEGER, b"\0")))
    site.ensemble(2, member_tls(site, path_length))
    site.run()
    site.refusal = "invalid peer certificate"
    site.remedy = lambda: site.set(member_tls(site))


@row(NOT_READY, "names 127.0.0.1", STAYS_OUT)
def member_certificate_for_another_host(site):
    site.ensemble(2, member_tls(site, address="192.0.2.1"), "java-3.9.5")
    site.run()
    site.refusal = "not for <127.0.0.1>"
    site.remedy = lambda: site.set({"ssl.quorum.hostnameVerification": "false"})


@row(NOT_READY, "ssl.quorum.ciphersuites", STAYS_OUT)
def members_with_a_cbc_cipher(site):
    cbc = {"ssl.quorum.ciphersuites": "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256", "ssl.quorum.protocol": "TLSv1.2"}
    site.ensemble(2, member_tls(site) | cbc)
    site.run()
    site.refusal = "HandshakeFailure"
    site.remedy = lambda: site.set(dict.fromkeys(cbc))


@row(INCONCLUSIVE, "no response could be compared")
def empty_capture(site):
    server = site.standalone()
    site.run(captured=[])
    with tcpdump(site.sandbox, [server]) as capture:
        site.captures = [capture]


@row(INCONCLUSIVE, "which has 1 client", CLIENT_FAILS)
def large_read_at_a_member_without_a_capture(site):
    site.ensemble(2, kind="java-3.9.5")
    site.client = large_multi_read
    site.run(captured=site.servers[:1])


@row(INCONCLUSIVE, "not seen 3 of 4 clients")
def clients_from_after_the_capture(site):
    server = site.standalone()
    site.run()
    for _ in range(3):
        site.sandbox.on_close(server.connect(HOUR_MS).drop)


@row(INCONCLUSIVE, "secureClientPort")
def secure_port(site):
    authority = Authority(site.sandbox)
    store = authority.issue("server", "IP:127.0.0.1")
    server = site.standalone(NETTY | authority.server_settings(store))
    site.client = tls_client(server.settings["secureClientPort"], authority.client_context(store))
    site.run()


@row(INCONCLUSIVE, "client.portUnification", CLIENT_FAILS)
def unified_port_with_a_cbc_client(site):
    authority = Authority(site.sandbox)
    store = authority.issue("server", "IP:127.0.0.1")
    server = site.standalone(authority.unified_port_settings(store), "java-3.8")
    site.run()
    context = authority.client_context(store)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers("ECDHE-ECDSA-AES128-SHA256")
    site.client = tls_client(server.port, context)
    assert site.client(server)


@pytest.mark.parametrize("case", ROWS, ids=lambda case: case.install.__name__)
def test_switch_ends_as_predicted(sandbox, case):
    assert case.verdict == INCONCLUSIVE or (case.verdict == NOT_READY) == (case.outcome != WORKS)
    site = Site(sandbox)
    case.install(site)

    report = trial(sandbox, site.servers[0].config, *site.captures)
    reasons = {NOT_READY: [*report["blockers"], *report["deliberate"]], INCONCLUSIVE: report["doubts"]}
    assert report["verdict"] == case.verdict, str(report)
    assert case.reason in "\n".join(reasons.get(case.verdict, report["steps"]))

    assert site.switch() == case.outcome
    if site.remedy:
        site.remedy()
        assert site.replace(site.servers) == WORKS
        assert site.use() == WORKS
