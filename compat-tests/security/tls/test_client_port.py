"""TLS on the client port and the metrics port, with the Java client, Kazoo, openssl s_client and Python's ssl."""

import contextlib
import functools
import http.client
import shutil
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NoAuthError
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.security import ACL, CREATOR_ALL_ACL, Id, Permissions

from harness.authority import Authority
from harness.ports import free_port
from harness.project import IS_JAVA
from harness.waiting import PATIENCE, eventually
from security import java_cli
from security.servers import start_standalone
from security.tls import pki
from security.tls.stores import (
    CERTIFICATES_SH,
    NETTY,
    PASSWORD,
    TlsServer,
    accepts,
    client_context,
    connect,
    listens,
    store,
    store_settings,
)

pytestmark = [pytest.mark.java, pytest.mark.openssl]

BOB = r"CN=bob,OU=dev,O=Example\, Inc"
NO_SECURE_PORT = {"secureClientPort": None, "secureClientPortAddress": None}


@pytest.fixture
def start_server(sandbox):
    return functools.partial(sandbox.server, cls=TlsServer)


@pytest.fixture
def kazoo(sandbox):
    """kazoo(port, name) returns a connected client that presents the certificate `name`, unless that is None."""

    def start(port, name="bob", tls=True, patience=PATIENCE):
        options = {"use_ssl": True, "ca": str(store("ca.pem")), "check_hostname": False} if tls else {}
        if tls and name:
            options |= {"certfile": str(store(f"{name}.pem")), "keyfile": str(store(f"{name}.key"))}
        client = KazooClient(f"127.0.0.1:{port}", connection_retry={"max_tries": 1, "delay": 0.01}, **options)
        sandbox.on_close(client.close)
        sandbox.on_close(client.stop)
        client.start(patience)
        return client

    return start


@pytest.fixture
def s_client(sandbox):
    """s_client(server, word, *options) returns the response to a four-letter command that Bob sends with openssl."""

    def run(server, word, *options):
        command = [
            "openssl",
            "s_client",
            "-connect",
            f"127.0.0.1:{server.secure_port}",
            "-quiet",
            "-verify_return_error",
        ]
        files = ["-CAfile", store("ca.pem"), "-cert", store("bob.pem"), "-key", store("bob.key")]
        return sandbox.run([*command, *files, *options], input=word, check=False).stdout

    return run


# -- clients --


def test_java_client(sandbox, start_server):
    def run(store_type, *command):
        settings = store_settings(f"bob.{store_type}", f"ca.{store_type}") | {
            "client.secure": "true",
            "clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
        }
        flags = [f"-Dzookeeper.{key}={value}" for key, value in settings.items()]
        return sandbox.run([*java_cli.command(sandbox, f"127.0.0.1:{server.secure_port}", flags), *command]).stdout

    server = start_server()
    run("jks", "create", "/java", "data")
    assert "data" in run("p12", "get", "/java").splitlines()


def test_x509_acl(start_server, kazoo):
    superuser = {"X509AuthenticationProvider.superUser": "CN=carol,O=Test"}
    server = start_server(store_settings("server.p12", "ca.p12") | superuser)
    bob = kazoo(server.secure_port)
    only_bob = [ACL(Permissions.ALL, Id("x509", BOB))]
    bob.create("/bob", b"mine", acl=only_bob)
    assert bob.get("/bob")[0] == b"mine"
    assert bob.get_acls("/bob")[0] == only_bob
    bob.create("/auth", acl=CREATOR_ALL_ACL)
    assert bob.get_acls("/auth")[0] == only_bob
    for other in (kazoo(server.port, tls=False), kazoo(server.secure_port, "elsewhere")):
        with pytest.raises(NoAuthError):
            other.get("/bob")
    assert kazoo(server.secure_port, "carol").get("/bob")[0] == b"mine"


def test_concurrent_large_and_small_messages(start_server, kazoo):
    """TLS records then end anywhere within requests and responses."""
    server = start_server()
    clients = [kazoo(server.secure_port) for _ in range(4)]

    def work(number):
        for step in range(30):
            path, data = f"/n-{number}-{step}", bytes([number]) * (step * 20011 % 900_000 + 1)
            clients[number].create(path, data)
            reads = [clients[number].get_async(path) for _ in range(5)]
            assert all(read.get()[0] == data for read in reads), path

    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(work, range(len(clients))))
    assert len(set(clients[0].get_children("/")) - {"zookeeper"}) == 120


def test_four_letter_commands(start_server, s_client, kazoo):
    server = start_server()
    assert s_client(server, "ruok") == "imok"
    conf = s_client(server, "conf")
    assert f"secureClientPort={server.secure_port}" in conf
    assert f"clientPort={server.port}" in conf
    kazoo(server.secure_port)
    # The session and the command itself. An earlier command's connection may still be counted for a moment.
    eventually("two connections in srvr", lambda: server.status()["Connections"] == "2")
    listed = 1 if IS_JAVA else 2  # Java lists only the connections of the port that was asked.
    eventually(f"{listed} in cons", lambda: server.four_letter("cons").count("/127.0.0.1:") == listed)


def test_handshake_uses_the_key_share_of_the_first_hello(start_server, s_client):
    """Java offers these groups, and sends no key for P-384. A server that insists on it costs a round trip."""
    messages = s_client(start_server(), "ruok", "-tls1_3", "-groups", "X25519:P-256:P-384", "-msg")
    assert "imok" in messages
    assert messages.count("ClientHello") == 1


def test_untrusted_clients_are_refused(start_server, s_client, kazoo):
    server = start_server()
    connect(server.secure_port).close()
    assert server.accepts("bob")
    assert IS_JAVA or "Unsuccessful handshake" not in server.log(), "a TCP health check is not a failed handshake"

    for name in (None, "mallory", "expired"):
        assert not server.accepts(name), name
    with pytest.raises((KazooTimeoutError, KazooException)):
        kazoo(server.secure_port, "mallory", patience=5)
    assert server.accepts("bob")
    assert s_client(server, "ruok", "-tls1_1", "-cipher", "ALL:@SECLEVEL=0") == ""
    with connect(server.secure_port) as plain, contextlib.suppress(ConnectionError):
        plain.sendall(b"ruok" * 5)
        assert b"imok" not in plain.recv(100)
    assert server.four_letter("ruok") == "imok"
    if not IS_JAVA:
        server.wait_log("Unsuccessful handshake")


def test_stalled_handshakes_block_nobody_and_time_out(start_server, kazoo):
    server = start_server()
    with contextlib.ExitStack() as stack:
        stalled = [stack.enter_context(connect(server.secure_port, 30)) for _ in range(50)]
        for connection in stalled[::2]:
            connection.sendall(b"\x16\x03\x01")
        kazoo(server.secure_port).create("/meanwhile")
        if not IS_JAVA:
            for connection in stalled:
                assert connection.recv(1) == b""


# -- settings --


@pytest.mark.parametrize("enabled", ["TLSv1.2", "TLSv1.3"])
def test_enabled_protocols(start_server, enabled):
    server = start_server({"ssl.enabledProtocols": enabled})
    for name, version in (("TLSv1.2", ssl.TLSVersion.TLSv1_2), ("TLSv1.3", ssl.TLSVersion.TLSv1_3)):
        context = client_context("bob")
        context.minimum_version = context.maximum_version = version
        assert accepts(server.secure_port, context) == (name == enabled), name


def test_cipher_suites(start_server, s_client):
    server = start_server(
        {"ssl.ciphersuites": "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "ssl.enabledProtocols": "TLSv1.2"}
    )
    assert s_client(server, "ruok", "-cipher", "ECDHE-RSA-AES256-GCM-SHA384") == "imok"
    assert s_client(server, "ruok", "-cipher", "ECDHE-RSA-AES128-GCM-SHA256") == ""


def test_client_auth_want(start_server, kazoo):
    server = start_server({"ssl.clientAuth": "want"})
    assert server.accepts(None)
    assert server.accepts("bob")
    assert not server.accepts("mallory")
    kazoo(server.secure_port, None).create("/anonymous")


def test_client_auth_none_needs_no_trust_store(start_server):
    server = start_server({"ssl.clientAuth": "none", "ssl.trustStore.location": None, "ssl.trustStore.password": None})
    assert server.accepts(None)


def test_port_unification(start_server, kazoo):
    settings = NO_SECURE_PORT | {"client.portUnification": "true"}
    if IS_JAVA:  # Java registers this provider by itself only if there is a secure port.
        settings["authProvider.x509"] = "org.apache.zookeeper.server.auth.X509AuthenticationProvider"
    server = start_server(settings)
    assert server.four_letter("ruok") == "imok"
    assert accepts(server.port, client_context("bob"))
    plain, secure = kazoo(server.port, tls=False), kazoo(server.port)
    secure.create("/unified", b"over TLS")
    assert plain.get("/unified")[0] == b"over TLS"
    assert int(server.mntr()["non_mtls_local_conn_count"]) > 0
    with connect(server.port) as slow:
        for byte in b"ruok":
            slow.sendall(bytes([byte]))
            time.sleep(0.05)  # Each byte in a segment of its own.
        assert slow.recv(10) == b"imok"


# -- stores --


def test_pem_stores(start_server):
    assert start_server(store_settings("server.pem", "ca.pem")).accepts("bob")


def test_encrypted_pem_key(start_server):
    assert start_server({"ssl.keyStore.location": store("bob-encrypted.pem")}).accepts("bob")


def test_password_file(start_server):
    password = {"ssl.keyStore.password": None, "ssl.keyStore.passwordPath": store("password")}
    server = start_server(store_settings("server.p12", "ca.jks") | password)
    assert server.accepts("bob")
    assert PASSWORD not in server.log()


def log_of_failed_start(start_server, settings):
    server = start_server(settings, "ferrokeeper", start=False).spawn()
    assert server.wait_exit() != 0
    return server.log()


@pytest.mark.parametrize(
    ("name", "password", "message"),
    [
        ("server.jks", "wrongword", "ssl.keyStore.location: {}"),
        ("server.p12", "wrongword", "{}: the password is wrong"),
        ("bob-encrypted.pem", "wrongword", "does not decrypt the private key"),
        ("missing.jks", PASSWORD, "{}: No such file"),
        ("ca.pem", PASSWORD, "{}: the store has no private key"),
    ],
)
def test_unusable_key_store_stops_the_server(start_server, name, password, message):
    log = log_of_failed_start(start_server, {"ssl.keyStore.location": store(name), "ssl.keyStore.password": password})
    assert message.format(store(name)) in log
    assert "wrongword" not in log


@pytest.mark.parametrize("name", ["truncated.jks", "truncated.p12", "text.jks", "empty.pem"])
def test_corrupt_key_store_stops_the_server(sandbox, start_server, name):
    path = sandbox.path / name
    contents = {"truncated": store(f"server{path.suffix}").read_bytes()[:500], "text": b"hello", "empty": b""}
    path.write_bytes(contents[path.stem])
    message = f"{path}: the file is empty" if path.stem == "empty" else str(path)
    assert message in log_of_failed_start(start_server, {"ssl.keyStore.location": path})


def test_missing_password_file_stops_the_server(sandbox, start_server):
    path = sandbox.path / "missing"
    assert f"{path}: No such file" in log_of_failed_start(start_server, {"ssl.keyStore.passwordPath": path})


def test_stores_are_reloaded(sandbox, start_server, kazoo):
    """Java notices neither change: it watches only the name in its setting."""
    volume = sandbox.directory("volume")

    def mount(version, key_store):
        """Swaps a symbolic link to a directory, as Kubernetes does."""
        (volume / version).mkdir()
        shutil.copy(store(key_store), volume / version / "key.pem")
        shutil.copy(store("ca.pem"), volume / version / "trust.pem")
        (volume / "new").symlink_to(version)
        (volume / "new").replace(volume / "data")

    def server_certificate():
        context = client_context("bob")
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        with contextlib.suppress(ssl.SSLError, ConnectionError):
            with connect(server.secure_port) as plain, context.wrap_socket(plain) as secure:
                return secure.getpeercert(binary_form=True)

    mount("v1", "server.pem")
    for name in ("key.pem", "trust.pem"):
        (volume / name).symlink_to(f"data/{name}")
    settings = store_settings(volume / "key.pem", volume / "trust.pem") | {"client.certReload": "true"}
    server = start_server(settings, "ferrokeeper")
    first, client = server_certificate(), kazoo(server.secure_port)

    mount("v2", "elsewhere.pem")
    eventually("another certificate", lambda: server_certificate() not in (None, first))
    second = server_certificate()

    (volume / "v2/key.pem").write_text("nonsense")
    server.wait_log("cannot be used")
    assert server_certificate() == second

    assert not server.accepts("mallory")
    mount("v3", "server.pem")
    shutil.copy(store("other.pem"), volume / "v3/new.pem")
    (volume / "v3/new.pem").replace(volume / "v3/trust.pem")
    eventually("trust in the other CA", lambda: server.accepts("mallory"))
    assert not server.accepts("bob")
    client.create("/still-connected")


# -- revocation --


def test_revoked_certificate_is_refused(sandbox, start_server):
    directory = sandbox.directory("certificates")
    sandbox.run([CERTIFICATES_SH, directory, pki.serve(sandbox, directory).rpartition(":")[2]])

    ca = directory / "ca.pem"
    server = start_server(store_settings(directory / "server.p12", ca) | {"ssl.crl": "true"})
    assert accepts(server.secure_port, client_context(directory / "bob", ca))
    assert not accepts(server.secure_port, client_context(directory / "revoked", ca))


def test_client_is_refused_if_the_crl_is_unreachable(start_server):
    server = start_server({"ssl.crl": "true"}, "ferrokeeper")
    assert not server.accepts("bob")
    server.wait_log("revocation status is not known")


# -- metrics --


def start_with_metrics(start_server, port, more=None):
    settings = store_settings("server.jks", "ca.pem") | {
        "className": "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        "httpHost": "127.0.0.1",
        "httpsPort": port,
    }
    settings = {f"metricsProvider.{key}": value for key, value in (settings | (more or {})).items()}
    start_server(NO_SECURE_PORT | settings, "ferrokeeper")
    eventually("the metrics port", lambda: listens(port))


def scrape(port, name=None, tls=True):
    """The status of GET /metrics, or None if the connection is refused."""
    if tls:
        context = client_context(name)
        context.check_hostname = True
        connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=PATIENCE, context=context)
    else:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    with contextlib.closing(connection), contextlib.suppress(ssl.SSLError, ConnectionError, http.client.HTTPException):
        connection.request("GET", "/metrics")
        return connection.getresponse().status


def test_metrics_over_https_need_a_client_certificate(start_server):
    start_with_metrics(start_server, port := free_port())
    assert scrape(port, "bob") == 200
    assert scrape(port, "mallory") is None
    assert scrape(port) is None
    assert scrape(port, tls=False) is None


def test_metrics_over_https_and_http_on_one_port(start_server):
    port = free_port()
    start_with_metrics(start_server, port, {"httpPort": port, "ssl.need.client.auth": "false"})
    assert scrape(port, "bob") == 200
    assert scrape(port, "mallory") is None
    assert scrape(port) == 200
    assert scrape(port, tls=False) == 200


@pytest.mark.parametrize("kind", ["ferrokeeper", "java"])
def test_client_hostname_verification(sandbox, kind):
    """Java checks every client's certificate against localhost, wherever the client is. compatibility.md declares that."""
    authority = Authority(sandbox)
    settings = authority.server_settings(authority.issue("server", "IP:127.0.0.1"))
    start_standalone(sandbox, settings | NETTY | {"ssl.clientHostnameVerification": "true", "fips-mode": "false"}, kind)

    def accepts_from_elsewhere(file, name):
        context = authority.client_context(authority.issue(file, name))
        address = ("127.0.0.1", settings["secureClientPort"])
        try:
            with socket.create_connection(address, PATIENCE, ("127.0.0.2", 0)) as plain:
                with context.wrap_socket(plain) as secure:
                    secure.sendall(b"ruok")
                    return secure.recv(100) == b"imok"
        except ssl.SSLError, ConnectionError:
            return False

    assert accepts_from_elsewhere("own-address", "IP:127.0.0.2") == (kind == "ferrokeeper")
    assert accepts_from_elsewhere("localhost", "DNS:localhost") == (kind == "java")
