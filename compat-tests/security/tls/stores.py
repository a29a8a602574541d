"""The key stores and trust stores of stores.sh, and a TLS client and server that use them."""

import functools
import socket
import ssl
import subprocess
from pathlib import Path
from typing import Self

from harness.ports import free_port
from harness.project import cached
from harness.server import Server
from harness.types import Settings, StrPath
from harness.waiting import PATIENCE, eventually

CERTIFICATES_SH = Path(__file__).with_name("certificates.sh")
STORES_SH = Path(__file__).with_name("stores.sh")
PASSWORD = "secret"
NETTY = {"serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory"}


@functools.cache
def store(name: StrPath) -> Path:
    """The path of a file of stores.sh. Needs openssl and Java."""
    scripts = CERTIFICATES_SH.read_text() + STORES_SH.read_text()
    return cached("tls-stores", scripts, lambda to: subprocess.run([STORES_SH, to], check=True)) / name


def store_settings(key_store: StrPath, trust_store: StrPath, prefix: str = "ssl") -> Settings:
    """Of two files of stores.sh, given by name, or of other files, given by absolute path."""
    settings = {}
    for kind, name in (("keyStore", key_store), ("trustStore", trust_store)):
        settings[f"{prefix}.{kind}.location"] = store(name)
        settings[f"{prefix}.{kind}.password"] = None if Path(name).suffix == ".pem" else PASSWORD
    return settings


def client_context(name: str | None, ca: str = "ca.pem") -> ssl.SSLContext:
    """Presents the certificate `name`, unless that is None."""
    context = ssl.create_default_context(cafile=store(ca))
    context.check_hostname = False
    if name:
        context.load_cert_chain(store(f"{name}.pem"))
    return context


def connect(port: int, patience: float = PATIENCE) -> socket.socket:
    return socket.create_connection(("127.0.0.1", port), patience)


def listens(port: int) -> bool:
    try:
        connect(port).close()
    except OSError:
        return False
    return True


def accepts(port: int, context: ssl.SSLContext, patience: float = PATIENCE) -> bool:
    """Whether the server responds to ruok over TLS. False means that it refused the client, and sent nothing."""
    try:
        with connect(port, patience) as plain, context.wrap_socket(plain) as secure:
            secure.sendall(b"ruok")
            response = secure.recv(100)
    except ssl.SSLError, ConnectionError:
        return False
    assert response in (b"imok", b"")
    return response == b"imok"


class TlsServer(Server):
    """Has a plaintext port and a TLS port."""

    @functools.cached_property
    def secure_port(self) -> int:
        return free_port()

    def default_settings(self) -> Settings:
        secure = {"secureClientPort": self.secure_port, "secureClientPortAddress": "127.0.0.1"}
        return super().default_settings() | secure | NETTY | store_settings("server.jks", "ca.jks")

    def wait_serving(self) -> Self:
        super().wait_serving()
        if "secureClientPort" not in self.settings:
            eventually(f"{self} to open its TLS port", lambda: listens(self.secure_port))
        return self

    def accepts(self, name: str | None) -> bool:
        return accepts(self.secure_port, client_context(name))


def quorum_settings(name: str = "server", ssl_quorum: str = "true", port_unification: str = "false") -> Settings:
    settings = {
        "sslQuorum": ssl_quorum,
        "portUnification": port_unification,
        "quorumCnxnTimeoutMs": 30000,  # A JVM's first handshake takes seconds on few cores.
    }
    return settings | NETTY | store_settings(f"{name}.jks", "ca.jks", "ssl.quorum")
