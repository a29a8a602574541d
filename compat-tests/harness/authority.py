"""A minimal certificate authority, for tests that need a TLS port but no Java key store."""

import ssl
from collections.abc import Iterable
from pathlib import Path

from harness.ports import free_port
from harness.sandbox import Sandbox
from harness.types import Settings, StrPath

NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


class Authority:
    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox
        self.directory = sandbox.directory("authority")
        self.certificate = self.directory / "ca.pem"
        # Python's default context refuses an authority that has no key usage.
        usage = ("-addext", "keyUsage=keyCertSign,cRLSign")
        self.openssl("req", "-x509", *NEW_KEY, *usage, "-keyout", "ca.key", "-out", "ca.pem", "-subj", "/CN=Test CA")

    def openssl(self, *arguments: StrPath) -> str:
        return self.sandbox.run(["openssl", *arguments], cwd=self.directory).stdout

    def issue(self, name: str, alternative_names: str, days: int = 30, crl: str | None = None) -> Path:
        """Returns the path of a PEM key store."""
        store = self.directory / f"{name}.pem"
        extensions = f"subjectAltName={alternative_names}\nbasicConstraints=CA:FALSE\n"
        if crl:
            extensions += f"crlDistributionPoints=URI:{crl}\n"
        (self.directory / "extensions").write_text(extensions)
        self.openssl("req", *NEW_KEY, "-keyout", store, "-out", "csr", "-subj", f"/CN={name}")
        signer = ("-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial", "-days", str(days))
        certificate = self.openssl("x509", "-req", "-in", "csr", *signer, "-extfile", "extensions")
        store.write_text(store.read_text() + certificate)
        return store

    def crl(self, serials: Iterable[str] = ()) -> bytes:
        """Returns a CRL in PEM. Each serial number is hexadecimal."""
        rows = (f"R\t491231000000Z\t200101000000Z\t{serial}\tunknown\t/CN={serial}\n" for serial in serials)
        (self.directory / "index").write_text("".join(rows))
        (self.directory / "ca.conf").write_text("[own]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=30\n")
        signer = ("-cert", "ca.pem", "-keyfile", "ca.key")
        return self.openssl("ca", "-gencrl", "-config", "ca.conf", "-name", "own", *signer).encode()

    def server_settings(self, store: Path) -> Settings:
        return {
            "secureClientPort": free_port(),
            "secureClientPortAddress": "127.0.0.1",
            "ssl.keyStore.location": store,
            "ssl.trustStore.location": self.certificate,
        }

    def unified_port_settings(self, store: Path) -> Settings:
        """Lets the ordinary client port of either server take TLS too. Clients get no x509 identity."""
        return {
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "client.portUnification": "true",
            "ssl.keyStore.location": store,
            "ssl.trustStore.location": self.certificate,
            "ssl.clientAuth": "none",
        }

    def client_context(self, store: Path) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.certificate)
        context.check_hostname = False
        context.load_cert_chain(store)
        return context
