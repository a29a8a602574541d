"""A minimal certificate authority, for tests that need a TLS port but no Java key store."""

import ssl

from harness.ports import free_port

NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


class Authority:
    def __init__(self, sandbox):
        self.sandbox = sandbox
        self.directory = sandbox.directory("authority")
        self.certificate = self.directory / "ca.pem"
        # Python's default context refuses an authority that has no key usage.
        usage = ("-addext", "keyUsage=keyCertSign,cRLSign")
        self.openssl("req", "-x509", *NEW_KEY, *usage, "-keyout", "ca.key", "-out", "ca.pem", "-subj", "/CN=Test CA")

    def openssl(self, *arguments):
        return self.sandbox.run(["openssl", *arguments], cwd=self.directory).stdout

    def issue(self, name, alternative_names, days=30, crl=None):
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

    def crl(self, serials=()):
        """Returns a CRL in PEM. Each serial number is hexadecimal."""
        rows = (f"R\t491231000000Z\t200101000000Z\t{serial}\tunknown\t/CN={serial}\n" for serial in serials)
        (self.directory / "index").write_text("".join(rows))
        (self.directory / "ca.conf").write_text("[own]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=30\n")
        signer = ("-cert", "ca.pem", "-keyfile", "ca.key")
        return self.openssl("ca", "-gencrl", "-config", "ca.conf", "-name", "own", *signer).encode()

    def server_settings(self, store):
        return {
            "secureClientPort": free_port(),
            "secureClientPortAddress": "127.0.0.1",
            "ssl.keyStore.location": store,
            "ssl.trustStore.location": self.certificate,
        }

    def unified_port_settings(self, store):
        """Lets the ordinary client port of either server take TLS too. Clients get no x509 identity."""
        return {
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "client.portUnification": "true",
            "ssl.keyStore.location": store,
            "ssl.trustStore.location": self.certificate,
            "ssl.clientAuth": "none",
        }

    def client_context(self, store):
        context = ssl.create_default_context(cafile=self.certificate)
        context.check_hostname = False
        context.load_cert_chain(store)
        return context
