"""Kerberos (SASL GSSAPI) for clients: the Java client, Kazoo, and tokens of MIT's library that are sent by hand."""

import importlib
import os
import re
import select
import shutil
import time
from pathlib import Path

import puresasl.mechanisms
import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import ACL, CREATOR_ALL_ACL, Id, Permissions

from harness import jaas, python
from harness.project import IS_JAVA
from harness.waiting import PATIENCE, eventually
from harness.wire import blob
from security import calls, java_cli
from security.calls import AUTH_FAILED, AUTH_REQUIRED, OP
from security.kerberos.kdc import REALM, Kdc
from security.servers import SASL_PROVIDER

pytestmark = [pytest.mark.kerberos, pytest.mark.xdist_group("kerberos")]

ALICE = f"alice@{REALM}"
# Security layers (RFC 4752), each with a maximum message size of 0.
NO_LAYER, INTEGRITY, CONFIDENTIALITY = b"\x01\0\0\0", b"\x02\0\0\0", b"\x04\0\0\0"


class Realm(Kdc):
    """Has a service zookeeper/localhost, another service, and some users."""

    def __init__(self, sandbox):
        super().__init__(sandbox)
        self.service_keytab = self.keytab("service", "zookeeper/localhost")
        self.user_keytab = self.keytab("users", "alice", "bob", "kafka/broker1", "admin", "zookeeper/other")

    def context(self, user="alice", host="localhost", mutual=False):
        """A GSSAPI context with a new ticket for zookeeper/`host`."""
        import gssapi  # The fixture `realm` makes it importable.

        store = {"client_keytab": str(self.user_keytab), "ccache": f"MEMORY:{user}-{time.monotonic_ns()}"}
        name = gssapi.Name(f"{user}@{REALM}", gssapi.NameType.kerberos_principal)
        flags = gssapi.RequirementFlag.integrity | gssapi.RequirementFlag.confidentiality
        if mutual:
            flags |= gssapi.RequirementFlag.mutual_authentication
        return gssapi.SecurityContext(
            name=gssapi.Name(f"zookeeper@{host}", gssapi.NameType.hostbased_service),
            creds=gssapi.Credentials(name=name, usage="initiate", store=store),
            flags=flags,
            mech=gssapi.MechType.kerberos,
            usage="initiate",
        )


@pytest.fixture(scope="module")
def realm(module_sandbox):
    realm = Realm(module_sandbox)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("KRB5_CONFIG", str(realm.conf))
        patch.syspath_prepend(python.packages("kerberos"))
        importlib.reload(puresasl.mechanisms)  # Looks for the bindings when it is imported.
        yield realm


@pytest.fixture
def start_server(sandbox, realm):
    """Starts a server as zookeeper/`host`."""

    def start(settings=None, *, host="localhost", keytab=None, krb5_conf=None, more_logins="", flags=(), **options):
        login = jaas.keytab(keytab or realm.service_keytab, f"zookeeper/{host}@{REALM}")
        flags = [
            jaas.flag(sandbox.directory("jaas"), Server=f"{login} {more_logins}"),
            f"-Djava.security.krb5.conf={krb5_conf or realm.conf}",
            *flags,
        ]
        return sandbox.server(SASL_PROVIDER | (settings or {}), flags=flags, **options)

    return start


@pytest.fixture
def java_client(sandbox, realm):
    """Runs commands as a user, and returns the output."""

    def run(server, user, *commands, flags=()):
        login = [
            jaas.flag(sandbox.path, Client=jaas.keytab(realm.user_keytab, f"{user}@{REALM}")),
            f"-Djava.security.krb5.conf={realm.conf}",
            "-Dzookeeper.sasl.client.canonicalize.hostname=false",
        ]
        return java_cli.run(sandbox, f"localhost:{server.port}", [*login, *flags], *commands)

    return run


class Client(calls.Caller):
    def __init__(self, server):
        super().__init__(server.port)

    def sasl(self, token):
        """Returns the error and the server's token."""
        error, reply = self.request("sasl", blob(token))
        return error, reply.blob()

    def login(self, context, choice=NO_LAYER, encrypt=False):
        """Runs the whole exchange, and returns its error. `choice` is a security layer and an authorization id."""
        error, token = self.sasl(context.step())
        if error or token is None:
            return error
        if not context.complete:
            assert not context.step(token)
            error, token = self.sasl(b"")
        assert context.unwrap(token).message == b"\x01\x01\0\0", "the server offers no layer, and 64 KiB"
        error, token = self.sasl(context.wrap(choice, encrypt).message)
        assert error or token is None
        return error

    def ids(self):
        reply = self.do("whoAmI")
        ids = [(reply.text(), reply.text()) for _ in range(reply.take(">i"))]
        return sorted(f"{scheme}:{user}" for scheme, user in ids if scheme != "ip")


def ids_after_login(server, context, **options):
    client = Client(server)
    assert client.login(context, **options) == 0
    return client.ids()


def assert_refused(server, first_token, error=AUTH_FAILED):
    client = Client(server)
    assert client.sasl(first_token) == (error, None)
    assert client.is_closed()


def wait_reason(server, pattern):
    """Waits for Ferrokeeper to log why it refused something. Java words its reasons differently."""
    if not IS_JAVA:
        eventually(f"{pattern!r} in the log", lambda: re.search(pattern, server.log()))


def flip(token, at, bit=1):
    changed = bytearray(token)
    changed[at] ^= bit
    return bytes(changed)


# -- real clients --


@pytest.mark.java
def test_java_client(sandbox, start_server, java_client):
    server = start_server()
    output = java_client(server, "alice", f"create /a secret sasl:{ALICE}:cdrwa", "get /a", "whoami")
    assert "\nsecret\n" in output
    assert f"sasl: {ALICE}" in output
    output = java_client(server, "kafka/broker1", "get /a", "whoami")
    assert "Insufficient permission" in output
    assert f"sasl: kafka/broker1@{REALM}" in output
    assert "Insufficient permission" in java_cli.run(sandbox, server.connect_string, java_cli.NO_SASL, "get /a")
    log = server.log()
    assert f"Successfully authenticated client: authenticationID={ALICE};  authorizationID={ALICE}." in log
    assert f"Setting authorizedID: {ALICE}" in log
    assert f"adding SASL authorization for authorizationID: {ALICE}" in log


def test_kazoo(sandbox, realm, start_server, monkeypatch):
    def connect(user):
        cache = f"FILE:{sandbox.path}/{user}.ccache"
        realm.run("kinit", "-c", cache, "-k", "-t", realm.user_keytab, f"{user}@{REALM}")
        monkeypatch.setenv("KRB5CCNAME", cache)
        client = KazooClient(f"localhost:{server.port}", sasl_options={"mechanism": "GSSAPI", "service": "zookeeper"})
        sandbox.on_close(client.close)
        sandbox.on_close(client.stop)
        client.start(PATIENCE)
        client.exists("/")  # start() returns before the authentication, which reads KRB5CCNAME.
        return client

    server = start_server()
    alice, bob = connect("alice"), connect("bob")
    alice.create("/a", b"mine", acl=CREATOR_ALL_ACL)
    assert alice.get_acls("/a")[0] == [ACL(Permissions.ALL, Id("sasl", ALICE))]
    assert alice.get("/a")[0] == b"mine"
    with pytest.raises(NoAuthError):
        bob.get("/a")


# -- the exchange --


def test_login(realm, start_server):
    server = start_server({"superUser": f"admin@{REALM}"})
    assert ids_after_login(server, realm.context()) == [f"sasl:{ALICE}"]
    assert ids_after_login(server, realm.context(), encrypt=True) == [f"sasl:{ALICE}"]
    assert ids_after_login(server, realm.context("kafka/broker1")) == [f"sasl:kafka/broker1@{REALM}"]
    assert ids_after_login(server, realm.context("admin")) == [f"sasl:admin@{REALM}", "super:"]
    assert ids_after_login(server, realm.context("bob", mutual=True)) == [f"sasl:bob@{REALM}"]


@pytest.mark.parametrize("rules", ["DEFAULT", "RULE:[2:$1]"], ids=["rule_matches", "no_rule_matches"])
def test_authorization_id_must_be_the_own_principal(realm, start_server, rules):
    """Without a matching rule, this is the attack of CVE-2026-100252."""
    server = start_server({"superUser": f"admin@{REALM}"}, flags=[f"-Dzookeeper.security.auth_to_local={rules}"])
    assert ids_after_login(server, realm.context(), choice=NO_LAYER + ALICE.encode()) == [f"sasl:{ALICE}"]
    assert Client(server).login(realm.context(), choice=NO_LAYER + f"admin@{REALM}".encode()) == AUTH_FAILED


def test_security_layer_that_was_not_offered_is_refused(realm, start_server):
    server = start_server()
    for choice in (INTEGRITY, CONFIDENTIALITY, bytes(4)):
        client = Client(server)
        assert client.login(realm.context(), choice) == AUTH_FAILED, choice
        assert client.is_closed()
    wait_reason(server, "did not choose the only QOP offered")


def test_forged_last_token_is_refused(realm, start_server):
    server = start_server()
    client, context, other = Client(server), realm.context(), realm.context()
    context.unwrap(client.sasl(context.step())[1])
    other.step()
    assert client.sasl(other.wrap(NO_LAYER, False).message) == (AUTH_FAILED, None)

    client, context = Client(server), realm.context()
    client.sasl(context.step())
    assert client.sasl(flip(context.wrap(NO_LAYER, False).message, 16, 2)) == (AUTH_FAILED, None)


def test_malformed_first_token_is_refused(realm, start_server):
    server = start_server()
    good = realm.context().step()
    for token in (
        b"",
        b"x",
        bytes(200_000),
        good[1:],
        good[:-1],
        b'charset=utf-8,username="alice"',
        good[:44] + b"\xff" * 4 + good[48:],
    ):
        assert_refused(server, token)
    for at in (len(good) - 1, len(good) // 2, 20):
        assert_refused(server, flip(good, at))
    wait_reason(server, "may have tried DIGEST-MD5")
    wait_reason(server, "the token is too long")
    # None of them entered the replay cache.
    assert Client(server).sasl(good)[0] == 0

    client = Client(server)
    client.send(OP["sasl"], b"\xff" * 4)  # null
    assert client.is_closed()


def test_request_behind_the_last_token_has_the_identity(realm, start_server):
    client, context = Client(start_server({"sessionRequireClientSASLAuth": "true"})), realm.context()
    context.unwrap(client.sasl(context.step())[1])
    last = client.send(OP["sasl"], blob(context.wrap(NO_LAYER, False).message))
    behind = client.send(OP["exists"], calls.watched("/"))
    assert [client.receive(xid)[0] for xid in (last, behind)] == [0, 0]


def test_replay_is_refused(sandbox, realm, start_server):
    # The replay cache needs no writable directory, and the environment cannot turn it off.
    server = start_server(env={"KRB5RCACHEDIR": str(sandbox.path / "missing"), "KRB5RCACHETYPE": "none"})
    token = realm.context().step()
    assert Client(server).sasl(token)[0] == 0
    assert_refused(server, token)
    wait_reason(server, "Request is a replay")
    assert ids_after_login(server, realm.context()) == [f"sasl:{ALICE}"]


def test_ticket_for_another_service_is_refused(realm, start_server):
    server = start_server()
    assert_refused(server, realm.context(host="other").step())
    wait_reason(server, f"cannot accept the ticket: .*zookeeper/other@{REALM}")


@pytest.mark.extended
def test_expired_ticket_and_stale_authenticator_are_refused(sandbox, realm, start_server):
    conf = realm.write_krb5_conf(sandbox.path, "clockskew = 1")
    realm.admin("addprinc -randkey -maxlife 5s zookeeper/brief")
    brief = start_server(host="brief", keytab=realm.keytab("brief", "zookeeper/brief"), krb5_conf=conf)
    usual = start_server(krb5_conf=conf)
    expired, stale = realm.context(host="brief").step(), realm.context().step()
    time.sleep(7.5)  # The ticket's lifetime and the clock skew, in whole seconds.
    assert_refused(brief, expired)
    wait_reason(brief, "Ticket expired")
    assert_refused(usual, stale)
    wait_reason(usual, "Clock skew too great")


# -- keytabs --


def test_key_rotation(sandbox, realm, start_server):
    """The KDC gets new keys first. Then the server's keytab gets them, and keeps the old ones."""
    keytab = shutil.copy(realm.keytab("rotated", "zookeeper/rotated"), sandbox.path)
    server = start_server(host="rotated", keytab=keytab)
    assert Client(server).login(realm.context(host="rotated")) == 0
    old_token = realm.context(host="rotated").step()

    both_versions = realm.keytab("rotated", "zookeeper/rotated")
    assert_refused(server, realm.context(host="rotated").step())
    wait_reason(server, f"zookeeper/rotated@{REALM} kvno 3")

    both_versions.replace(keytab)
    assert Client(server).login(realm.context(host="rotated")) == 0
    assert Client(server).sasl(old_token)[0] == 0


@pytest.mark.parametrize(
    "enctype", ["aes128-cts", "aes256-cts", "aes128-sha2", pytest.param("aes256-sha2", marks=pytest.mark.java)]
)
def test_encryption_type(realm, start_server, java_client, enctype):
    server = start_server(host=enctype, keytab=realm.keytab(enctype, f"zookeeper/{enctype}", enctype=enctype))
    for mutual in (False, True):
        assert ids_after_login(server, realm.context(host=enctype, mutual=mutual)) == [f"sasl:{ALICE}"]
    if enctype == "aes256-sha2":
        flags = [f"-Dzookeeper.server.principal=zookeeper/{enctype}@{REALM}"]
        assert f"sasl: {ALICE}" in java_client(server, "alice", "whoami", flags=flags)


def test_server_does_not_start_without_its_key(start_server):
    server = start_server(host="nobody", start=False).spawn()
    assert server.wait_exit() != 0
    wait_reason(server, f"cannot use the keytab: .*zookeeper/nobody@{REALM}")


def test_server_does_not_start_without_its_keytab(sandbox, start_server):
    server = start_server(keytab=sandbox.path / "missing", start=False).spawn()
    assert server.wait_exit() != 0
    wait_reason(server, "cannot use the keytab: .*missing")


def test_library_is_needed_only_for_kerberos(sandbox, realm, start_server):
    libraries = sandbox.directory("libraries")
    (libraries / "libgssapi_krb5.so.2").touch()
    env = {"LD_LIBRARY_PATH": str(libraries)}
    server = start_server(kind="ferrokeeper", env=env, start=False).spawn()
    assert server.wait_exit() != 0
    assert "install the package libgssapi-krb5-2" in server.log()
    assert f"{libraries}/libgssapi_krb5.so.2: file too short" in server.log()

    flags = [jaas.flag(sandbox.path, Server=jaas.digest(user_bob="b")), f"-Djava.security.krb5.conf={realm.conf}"]
    assert Client(sandbox.server(kind="ferrokeeper", flags=flags, env=env)).sasl(b"")[1].startswith(b"realm=")


def test_blocked_keytab_delays_only_logins(sandbox, realm, start_server):
    """Opening a FIFO blocks until somebody opens its other end, like a file on a hung network file system."""
    keytab = Path(shutil.copy(realm.service_keytab, sandbox.path))
    server = start_server({"maxClientCnxns": "0"}, kind="ferrokeeper", keytab=keytab)
    waiting = [Client(server) for _ in range(50)]
    threads = len(server.thread_states())
    keytab.unlink()
    os.mkfifo(keytab)
    token = realm.context().step()
    for client in waiting:
        client.send(OP["sasl"], blob(token))

    for _ in waiting:
        assert Client(server).ids() == []
    assert len(server.thread_states()) < threads + len(waiting) // 2
    assert select.select([client.socket for client in waiting], [], [], 0)[0] == []


# -- settings --


@pytest.mark.parametrize(
    ("principal", "conf", "flag", "error"),
    [
        ("zookeeper/localhost", "", "", '"zookeeper/localhost" has no realm'),
        (f"a/b/c@{REALM}", "", "", "is not of the form name/host@REALM"),
        (ALICE, "[libdefaults\n", "", "cannot read krb5.conf: "),
        (ALICE, "", "-Djava.security.krb5.conf=/nowhere", "java.security.krb5.conf: /nowhere cannot be read"),
        (ALICE, "", "-Dzookeeper.security.auth_to_local=NONE", 'security.auth_to_local: Invalid rule: "NONE"'),
    ],
    ids=["no-realm", "three-parts", "malformed-conf", "missing-conf", "rules"],
)
def test_unusable_setting_is_named(sandbox, realm, principal, conf, flag, error):
    path = sandbox.path / "krb5.conf"
    path.write_text(conf)
    flags = [jaas.flag(sandbox.path, Server=jaas.keytab(realm.user_keytab, principal)), *flag.split()]
    server = sandbox.server(kind="ferrokeeper", flags=flags, env={"KRB5_CONFIG": str(path)}, start=False).spawn()
    assert server.wait_exit() != 0
    assert error in server.log()


def test_principal_gets_the_default_realm_of_an_included_file(sandbox, realm):
    conf = sandbox.path / "including.conf"
    conf.write_text(f"include {realm.conf}\n")
    login = jaas.flag(sandbox.path, Server=jaas.keytab(realm.service_keytab, "zookeeper/localhost"))
    server = sandbox.server(SASL_PROVIDER, flags=[login, f"-Djava.security.krb5.conf={conf}"])
    assert ids_after_login(server, realm.context()) == [f"sasl:{ALICE}"]


REMOVE_REALM = "-Dzookeeper.kerberos.removeRealmFromPrincipal=true"
REMOVE_HOST = "-Dzookeeper.kerberos.removeHostFromPrincipal=true"


@pytest.mark.parametrize(
    ("flag", "alice", "broker"),
    [(REMOVE_REALM, "alice", "kafka/broker1"), (REMOVE_HOST, ALICE, f"kafka@{REALM}")],
    ids=["realm", "host"],
)
def test_part_of_the_principal_is_removed(realm, start_server, flag, alice, broker):
    server = start_server(flags=[flag])
    assert ids_after_login(server, realm.context("alice")) == [f"sasl:{alice}"]
    assert ids_after_login(server, realm.context("kafka/broker1")) == [f"sasl:{broker}"]


@pytest.mark.java
def test_auth_to_local(realm, start_server, java_client):
    rules = "-Dzookeeper.security.auth_to_local=RULE:[2:$1;$2](kafka;.*)s/;broker([0-9]+)/-$1/ DEFAULT"
    server = start_server(flags=[REMOVE_REALM, REMOVE_HOST, rules])
    assert ids_after_login(server, realm.context("alice")) == ["sasl:alice"]
    assert ids_after_login(server, realm.context("kafka/broker1")) == ["sasl:kafka-1"]
    assert "\nsecret\n" in java_client(server, "alice", "create /a secret sasl:alice:cdrwa", "get /a")


@pytest.mark.parametrize(
    "settings",
    [{"sessionRequireClientSASLAuth": "true"}, {"enforce.auth.enabled": "true", "enforce.auth.schemes": "sasl"}],
    ids=["sessionRequireClientSASLAuth", "enforce.auth"],
)
def test_required_sasl_overrides_allow_failed_clients(realm, start_server, settings):
    server = start_server(settings | {"allowSaslFailedClients": "true"})
    assert ids_after_login(server, realm.context()) == [f"sasl:{ALICE}"]
    assert_refused(server, realm.context(host="other").step(), AUTH_REQUIRED)
    anonymous = Client(server)
    assert anonymous.error("exists", calls.watched("/")) == AUTH_REQUIRED
    assert anonymous.is_closed()


def test_allow_failed_clients(realm, start_server):
    server = start_server({"allowSaslFailedClients": "true"})
    client = Client(server)
    assert client.sasl(realm.context(host="other").step()) == (0, None)
    assert client.ids() == []
    assert ids_after_login(server, realm.context()) == [f"sasl:{ALICE}"]


def test_digest_accounts_are_ignored_next_to_kerberos(realm, start_server):
    """As in Java: the protocol does not let a client name its mechanism."""
    server = start_server(more_logins=jaas.digest(user_bob="b"))
    assert ids_after_login(server, realm.context()) == [f"sasl:{ALICE}"]
    assert_refused(server, b"")
    wait_reason(server, "the DIGEST-MD5 accounts have no effect")
