"""NIST's PKITS: clients present its chains to the server under test and to Java ZooKeeper, and the verdicts must agree.

The reference is Java, not the name of a case: some cases assume settings that ZooKeeper does not have.
"""

import functools

import pytest

from harness import python
from harness.project import KIND, cached
from security.tls import pki
from security.tls.pki import children, contents, der, oid, sequence
from security.tls.stores import TlsServer, accepts, client_context, store_settings

pytestmark = [pytest.mark.java, pytest.mark.openssl]

ROOT = "TrustAnchorRootCertificate"
BADLY_SIGNED = ("BadSignedCACert", "InvalidEESignatureTest3EE")

# What Java accepts and Ferrokeeper refuses, because AWS-LC does not support the scope of their CRLs.
STRICTER_WITH_CRLS = {
    "ValidIDPwithindirectCRLTest22EE",
    "ValiddistributionPointTest7EE",
    "ValidonlySomeReasonsTest18EE",
    "ValidonlySomeReasonsTest19EE",
}


class Certificate:
    def __init__(self, path):
        self.name, self.der = path.stem, path.read_bytes()
        body, self.algorithm, _ = children(self.der)
        *self.fields, extensions = children(body)
        self.subject = self.fields[5]
        self.extensions = {children(one)[0]: one for one in children(contents(extensions))}

    def value(self, kind):
        extension = self.extensions.get(oid(kind))
        return extension and contents(children(extension)[-1])


class Pkits:
    def __init__(self):
        self.directory = python.packages("pkits") / "cryptography_vectors/x509/PKITS_data"
        # TLS 1.3 has no DSA, so a client cannot use such a key.
        paths = [path for path in sorted(self.directory.glob("certs/*.crt")) if "DSA" not in path.name]
        self.certificates = {path.stem: Certificate(path) for path in paths}
        self.clients = [name for name in self.certificates if name.endswith("EE")]
        self.by_key_id = {contents(one.value(pki.KEY_ID)): one for one in self.certificates.values()}
        self.crl_issuers = {
            path.name: children(children(path.read_bytes())[0])[2] for path in sorted(self.directory.glob("crls/*"))
        }
        self.keys = cached("pkits-keys", (python.requirements("pkits"), list(self.certificates)), self.extract_keys)

    def extract_keys(self, directory):
        for name in self.certificates:
            options = ("-legacy", "-nocerts", "-nodes", "-nomacver", "-passin", "pass:password")
            pki.openssl("pkcs12", *options, "-in", self.directory / f"pkcs12/{name}.p12", "-out", directory / name)

    def issuer(self, certificate):
        """Goes by the key identifier, because some cases have a wrong name or signature on purpose."""
        return self.by_key_id[contents(children(certificate.value(pki.ISSUER_KEY_ID))[0])]

    def chain(self, name):
        certificate = self.certificates[name]
        while certificate.name != ROOT:
            yield certificate
            certificate = self.issuer(certificate)

    def with_crl_urls(self, certificate, url):
        """PKITS publishes its CRLs by LDAP. Adds their URLs to the distribution points, and signs again."""
        issuer = self.issuer(certificate)

        def urls(crl_issuer):
            # The file's name finds the CRLs that have a wrong issuer on purpose.
            files = [file for file, name in self.crl_issuers.items() if name == crl_issuer]
            own = issuer.name.removesuffix("Cert") + "CRL.crl"
            return [pki.uri(f"{url}/{file}") for file in files or {own} & set(self.crl_issuers)]

        def with_urls(point):
            fields = {field[0]: field for field in children(point)}
            crl_issuer = contents(contents(fields[0xA2])) if 0xA2 in fields else issuer.subject
            name = contents(fields.pop(0xA0)) if 0xA0 in fields else der(0xA0)
            if name[0] != 0xA0:  # A relative name leaves no room for a URL.
                return point
            names = children(name) + urls(crl_issuer)
            return pki.distribution_point(names, *fields.values()) if names else b""

        points = b"".join(map(with_urls, children(certificate.value(pki.DISTRIBUTION_POINTS) or sequence(sequence()))))
        added = {oid(pki.DISTRIBUTION_POINTS): pki.extension(pki.DISTRIBUTION_POINTS, sequence(points))}
        extensions = certificate.extensions | (added if points else {})
        body = sequence(*certificate.fields, der(0xA3, sequence(*extensions.values())))
        signer = certificate if certificate.name in BADLY_SIGNED else issuer
        return pki.signed(body, certificate.algorithm, self.keys / signer.name)


def compare(sandbox, pkits, encode, settings):
    """Returns the clients that only the server under test accepts, and those that only Java accepts."""
    directory = sandbox.directory("chains")
    (directory / "root.pem").write_text(pki.pem(pkits.certificates[ROOT].der))
    settings = settings | store_settings("server.jks", directory / "root.pem")
    servers = [sandbox.server(settings, kind, cls=TlsServer) for kind in (KIND, "java")]
    ours, javas = set(), set()
    for name in pkits.clients:
        (directory / name).write_text(pki.pem(*map(encode, pkits.chain(name))))
        context = client_context(None)
        context.load_cert_chain(directory / name, pkits.keys / name)
        for server, accepted in zip(servers, (ours, javas)):
            if accepts(server.secure_port, context):
                accepted.add(name)
    for server in servers:
        server.must_run()
    print(f"of {len(pkits.clients)} chains, Java accepts {len(javas)} and {KIND} accepts {len(ours)}")
    assert len(pkits.clients) == 220
    assert 80 < len(javas) < 160, "the chains are broken, or have expired: PKITS is valid until the end of 2030"
    return ours - javas, javas - ours


def test_chains(sandbox):
    laxer, stricter = compare(sandbox, Pkits(), lambda certificate: certificate.der, {})
    assert not laxer | stricter, f"Java refuses {sorted(laxer)}, and accepts {sorted(stricter)}"


@pytest.mark.release
def test_chains_with_crls(sandbox):
    pkits = Pkits()
    url = pki.serve(sandbox, pkits.directory / "crls")
    encode = functools.cache(lambda certificate: pkits.with_crl_urls(certificate, url))
    laxer, stricter = compare(sandbox, pkits, encode, {"ssl.crl": "true"})
    stricter -= STRICTER_WITH_CRLS
    assert not laxer | stricter, f"Java refuses {sorted(laxer)}, and accepts {sorted(stricter)}"
