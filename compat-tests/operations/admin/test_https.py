"""The AdminServer over HTTPS, with and without client certificates."""

import contextlib
import http.client
import ssl

import pytest

from harness.ports import free_port
from operations.admin.helpers import command, get, on_both_servers, wait_for_command

pytestmark = [pytest.mark.openssl, pytest.mark.xdist_group("admin-https")]


@pytest.fixture(scope="module")
def pki(module_sandbox):
    """A directory with ca.pem, and the key stores server.pem and client.pem."""
    directory = module_sandbox.path

    def openssl(arguments):
        module_sandbox.run(["openssl", *arguments.split()])

    usage = "-addext keyUsage=keyCertSign,cRLSign"
    openssl(f"req -x509 -newkey rsa:2048 -nodes {usage} -keyout ca.key -out ca.pem -days 30 -subj /CN=CA")
    (directory / "extensions").write_text("subjectAltName=DNS:localhost,IP:127.0.0.1\nbasicConstraints=CA:FALSE\n")
    for name in ("server", "client"):
        openssl(f"req -newkey rsa:2048 -nodes -keyout {name}.key -out {name}.csr -subj /CN={name}")
        openssl(
            f"x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -CAcreateserial -out {name}.crt -extfile extensions"
        )
        parts = [(directory / f"{name}.{suffix}").read_text() for suffix in ("key", "crt")]
        (directory / f"{name}.pem").write_text("".join(parts))
    return directory


def stores(pki, prefix):
    return {f"{prefix}.keyStore.location": pki / "server.pem", f"{prefix}.trustStore.location": pki / "ca.pem"}


def client_context(pki, with_certificate=False):
    context = ssl.create_default_context(cafile=pki / "ca.pem")
    if with_certificate:
        context.load_cert_chain(pki / "client.pem")
    return context


@on_both_servers
def test_port_unification(start_server, pki, kind):
    server = start_server(stores(pki, "ssl.quorum") | {"admin.portUnification": "true"}, kind, admin=True)
    response = get(server, "/commands/ruok", tls=client_context(pki))
    assert (response.status, response.json()["error"]) == (200, None)
    assert response.headers["strict-transport-security"].lower() == "max-age=86400; includesubdomains"
    assert command(server, "mntr")["insecure_admin_count"] >= 1


@on_both_servers
def test_forced_https_with_client_certificates(start_server, pki, kind):
    settings = {
        **stores(pki, "ssl.quorum"),
        **stores(pki, "ssl"),  # Java's X509AuthenticationProvider uses the client port's trust store.
        "admin.forceHttps": "true",
        "admin.needClientAuth": "true",
        "authProvider.x": "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
    }
    server = start_server(settings, kind, admin=True, start=False).spawn()
    authenticated = client_context(pki, with_certificate=True)
    wait_for_command(server, "/commands/ruok", authenticated)
    with contextlib.suppress(OSError, http.client.HTTPException):
        assert get(server, "/commands/ruok").status != 200
    with pytest.raises((OSError, http.client.HTTPException)):
        get(server, "/commands/ruok", tls=client_context(pki))
    assert get(server, "/commands/snapshot", {"Authorization": "x509"}, authenticated).status == 200


def test_data_needs_a_certificate_if_the_only_client_port_does(start_server, pki):
    settings = {
        **stores(pki, "ssl"),
        "clientPort": None,
        "clientPortAddress": None,
        "secureClientPort": free_port(),
        "secureClientPortAddress": "127.0.0.1",
    }
    server = start_server(settings, "ferrokeeper", admin=True)
    headers = {"Authorization": "digest some:body"}
    assert get(server, "/dashboard/api/node?path=/", headers).json()["denied"]
    assert get(server, "/commands/snapshot", headers).status == 403
