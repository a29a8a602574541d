"""`ferrokeeper cli`, `status` and `bench` over TLS, and their hints when client and port disagree about TLS."""

import re

import pytest

from harness.ports import free_port
from harness.project import FERROKEEPER
from operations.cli.shells import Shell

pytestmark = [pytest.mark.openssl, pytest.mark.xdist_group("cli-tls")]


@pytest.fixture(scope="module")
def server(module_sandbox):
    key, certificate, key_store = (module_sandbox.path / f"{name}.pem" for name in ("key", "certificate", "store"))
    request = "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1"
    module_sandbox.run(["openssl", *request.split(), "-keyout", key, "-out", certificate])
    key_store.write_text(key.read_text() + certificate.read_text())
    return module_sandbox.server(
        {
            "secureClientPort": free_port(),
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "ssl.clientAuth": "none",
            "ssl.keyStore.location": key_store,
            "ssl.trustStore.location": certificate,
        }
    )


@pytest.fixture
def secure_port(server):
    return server.settings["secureClientPort"]


@pytest.fixture
def tls_flags(server):
    trust_store = server.settings["ssl.trustStore.location"]
    return ["-Dzookeeper.client.secure=true", f"-Dzookeeper.ssl.trustStore.location={trust_store}"]


def status(sandbox, *arguments):
    """The last line that `status` prints, and its exit status."""
    done = sandbox.run([FERROKEEPER, "status", *arguments], check=False)
    assert done.stderr == ""
    return done.stdout.splitlines()[-1], done.returncode


def test_cli(sandbox, secure_port, tls_flags):
    done = Shell(sandbox, f"127.0.0.1:{secure_port}").run("--quiet", *tls_flags, "ls", "/")
    assert (done.stdout, done.returncode) == ("[zookeeper]\n", 0)


@pytest.fixture(scope="module")
def strict(module_sandbox, server):
    """A server that needs a certificate and a password, and the options for that."""
    enforced = {"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest", "ssl.clientAuth": "need"}
    settings = server.settings | enforced | {"secureClientPort": free_port()}
    return module_sandbox.server(settings, "ferrokeeper", env={"RUST_LOG": "debug"}), {
        "server": f"127.0.0.1:{settings['secureClientPort']}",
        "auth": "digest:bob:secret",
        "cacert": settings["ssl.trustStore.location"],
        "cert": module_sandbox.path / "certificate.pem",
        "key": module_sandbox.path / "key.pem",
    }


SHORT_RUN = "--connections 2 --warmup 0 --seconds 600 --ops 50"


@pytest.mark.parametrize(
    "line",
    [
        "status",
        "cli ls /",
        f"bench churn {SHORT_RUN}",
        f"bench mixed --size 500000 --nodes 2 --reads 50 -d 20 {SHORT_RUN}",
    ],
    ids=["status", "cli", "churn", "large"],
)
def test_common_options_and_variables(sandbox, strict, line):
    (command, *rest), (_, options) = line.split(), strict
    words = [word for name, value in options.items() for word in (f"--{name}", value)]
    sandbox.run([FERROKEEPER, command, *words, *rest], env={"FERROKEEPER_SERVER": "127.0.0.1:1"})
    env = {f"FERROKEEPER_{name.upper()}": value for name, value in options.items()}
    sandbox.run([FERROKEEPER, command, *rest], env=env)
    anonymous = sandbox.run([FERROKEEPER, command, *rest], env=env | {"FERROKEEPER_AUTH": ""}, check=False)
    assert anonymous.returncode == (0 if command == "status" else 1)


def test_certificate_is_logged_with_its_session_and_only_for_debugging(sandbox, strict):
    server, options = strict
    sandbox.run([FERROKEEPER, "cli", *(f"--{name}={value}" for name, value in options.items()), "ls", "/"])
    server.wait_log("Authenticated Id")
    for line in re.findall(".*Authenticated Id.*", server.log()):
        assert re.search("DEBUG.*'CN=localhost' for session 0x[1-9a-f]", line)


def test_cli_verifies_the_host_name(sandbox, secure_port, tls_flags):
    # The first host does not exist, and the second is not in the certificate.
    shell = Shell(sandbox, f"ip6-localhost.invalid:{secure_port},127.0.0.2:{secure_port}")
    assert shell.run("--quiet", *tls_flags, "ls", "/").returncode == 1


def test_status_reads_client_jvmflags(sandbox, secure_port, tls_flags):
    done = sandbox.run(
        [FERROKEEPER, "status", f"127.0.0.1:{secure_port}"], env={"CLIENT_JVMFLAGS": " ".join(tls_flags)}
    )
    assert "Client SSL: true.\nMode: standalone" in done.stdout


def test_status_uses_the_stores_of_a_tls_only_config(sandbox, server):
    lines = [line for line in server.config.read_text().splitlines() if not line.startswith("clientPort")]
    config = sandbox.path / "secure.cfg"
    config.write_text("\n".join([*lines, "secureClientPortAddress=127.0.0.1\n"]))
    assert status(sandbox, config) == ("Mode: standalone", 0)


def test_plaintext_to_the_secure_port(sandbox, server):
    # The hint depends on Ferrokeeper's TLS alert. Java closes the connection without one.
    secure_port = free_port()
    sandbox.server(server.settings | {"secureClientPort": secure_port}, "ferrokeeper")
    hint = "the server requires TLS on this port: add --tls or --cacert FILE"
    done = Shell(sandbox, f"127.0.0.1:{secure_port}").run("--quiet", "-timeout", "3000", "ls", "/")
    assert done.returncode == 1 and hint in done.stderr
    message = f"Error contacting service: {hint}."
    assert status(sandbox, f"127.0.0.1:{secure_port}") == (message, 1)


def test_tls_to_the_plaintext_port(sandbox, server, cli, tls_flags):
    hint = "the server does not use TLS on this port: leave out --tls, --cacert, --cert, their variables, and"
    done = cli.run("-timeout", "3000", *tls_flags, "ls", "/")
    assert done.returncode == 1 and hint in done.stderr
    message = f"Error contacting service: {hint} -Dzookeeper.client.secure=true."
    assert status(sandbox, server.connect_string, *tls_flags) == (message, 1)
