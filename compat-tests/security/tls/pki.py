"""Builds certificates and CRLs byte by byte, because tools refuse to write the odd ones. openssl only signs."""

import functools
import http.server
import ssl
import subprocess
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from harness.sandbox import Sandbox
from harness.types import StrPath

INTEGER, BITS, OCTETS, OID, SEQUENCE, SET = 2, 3, 4, 6, 0x30, 0x31
UTF8, PRINTABLE, T61, IA5, UTC_TIME, GENERALIZED_TIME, BMP = 12, 19, 20, 22, 23, 24, 30
TRUE = b"\x01\x01\xff"

KEY_ID, KEY_USAGE, ALTERNATIVE_NAMES, BASIC_CONSTRAINTS = "2.5.29.14", "2.5.29.15", "2.5.29.17", "2.5.29.19"
DISTRIBUTION_POINTS, ISSUER_KEY_ID, EXTENDED_KEY_USAGE = "2.5.29.31", "2.5.29.35", "2.5.29.37"
ECDSA_WITH = {"sha256": "1.2.840.10045.4.3.2", "sha384": "1.2.840.10045.4.3.3", "sha512": "1.2.840.10045.4.3.4"}

# -- DER --


def der(tag: int, *parts: bytes) -> bytes:
    body = b"".join(parts)
    length = len(body).to_bytes(max(1, (len(body).bit_length() + 7) // 8))
    return bytes([tag]) + (length if len(body) < 128 else bytes([128 + len(length)]) + length) + body


sequence = functools.partial(der, SEQUENCE)


def bounds(element: bytes) -> tuple[int, int]:
    """Where the contents of the first element begin and end."""
    if element[1] < 128:
        return 2, 2 + element[1]
    start = 2 + element[1] - 128
    return start, start + int.from_bytes(element[2:start])


def contents(element: bytes) -> bytes:
    return element[slice(*bounds(element))]


def children(element: bytes) -> list[bytes]:
    rest, found = contents(element), []
    while rest:
        _, end = bounds(rest)
        found.append(rest[:end])
        rest = rest[end:]
    return found


def oid(dotted: str) -> bytes:
    first, second, *rest = map(int, dotted.split("."))
    encoded = []
    for number in (40 * first + second, *rest):
        encoded += [128 | number >> shift & 127 for shift in (28, 21, 14, 7) if number >> shift] + [number & 127]
    return der(OID, bytes(encoded))


# -- parts of certificates --


def name(common_name: str | bytes, tag: int = UTF8) -> bytes:
    value = common_name.encode() if isinstance(common_name, str) else common_name
    return sequence(der(SET, sequence(oid("2.5.4.3"), der(tag, value))))


def new_year(year: int) -> bytes:
    if year < 2050:
        return der(UTC_TIME, b"%02d0101000000Z" % (year % 100))
    return der(GENERALIZED_TIME, b"%d0101000000Z" % year)


def extension(kind: str, value: bytes, critical: bool = False) -> bytes:
    return sequence(oid(kind), TRUE if critical else b"", der(OCTETS, value))


def extended_key_usage(*purposes: str) -> bytes:
    return extension(EXTENDED_KEY_USAGE, sequence(*map(oid, purposes)))


def uri(text: str) -> bytes:
    return der(0x86, text.encode())


def dns(text: str) -> bytes:
    return der(0x82, text.encode())


def name_constraints(permitted: Sequence[bytes] = (), excluded: Sequence[bytes] = ()) -> bytes:
    fields = [der(tag, *map(sequence, names)) for tag, names in ((0xA0, permitted), (0xA1, excluded)) if names]
    return extension("2.5.29.30", sequence(*fields), critical=True)


def distribution_point(names: Iterable[bytes], *other_fields: bytes) -> bytes:
    return sequence(der(0xA0, der(0xA0, *names)), *other_fields)


def crl_at(*urls: str) -> bytes:
    return extension(DISTRIBUTION_POINTS, sequence(*(distribution_point([uri(url)]) for url in urls)))


IS_CA = extension(BASIC_CONSTRAINTS, sequence(TRUE), critical=True)

# -- signing --


def openssl(*arguments: StrPath, input: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=input, stdout=subprocess.PIPE, check=True).stdout


def signed(body: bytes, algorithm: bytes, key: Path, digest: str = "sha256") -> bytes:
    return sequence(body, algorithm, der(BITS, b"\0", openssl("dgst", f"-{digest}", "-sign", key, input=body)))


def pem(*certificates: bytes) -> str:
    return "".join(map(ssl.DER_cert_to_PEM_cert, certificates))


class Holder(NamedTuple):
    """A subject with its private key. `chain` begins with its certificate, and ends below the root."""

    subject: bytes
    key: Path
    certificate: bytes
    chain: tuple[bytes, ...]

    def __repr__(self) -> str:
        return f"<{self.key.stem}: {self.subject[13:]}>"


class Pki:
    """Issues certificates for EC keys, and keeps the keys in a directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.issued = 0

    def issue(
        self,
        subject: str | bytes,
        issuer: Holder | None = None,
        *extensions: bytes,
        version: int = 3,
        serial: bytes | None = None,
        years: tuple[int, int] = (2020, 2120),
        digest: str = "sha256",
        key: Path | None = None,
    ) -> Holder:
        """Without an issuer, the certificate is self-signed. `serial` is the contents of the INTEGER."""
        self.issued += 1
        subject = name(subject) if isinstance(subject, str) else subject
        if not key:
            key = self.directory / f"{self.issued}.key"
            openssl("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
        algorithm = sequence(oid(ECDSA_WITH[digest]))
        body = sequence(
            der(0xA0, der(INTEGER, bytes([version - 1]))) if version > 1 else b"",
            der(INTEGER, serial or (0x1000 + self.issued).to_bytes(2)),
            algorithm,
            issuer.subject if issuer else subject,
            sequence(*map(new_year, years)),
            subject,
            openssl("pkey", "-in", key, "-pubout", "-outform", "DER"),
            der(0xA3, sequence(*extensions)) if extensions else b"",
        )
        certificate = signed(body, algorithm, issuer.key if issuer else key, digest)
        return Holder(subject, key, certificate, (certificate, *issuer.chain) if issuer else ())


def crl(
    issuer: Holder,
    serials: Iterable[bytes] = (),
    years: tuple[int, int] = (2020, 2120),
    extensions: Sequence[bytes] = (),
) -> bytes:
    algorithm = sequence(oid(ECDSA_WITH["sha256"]))
    entries = [sequence(der(INTEGER, serial), new_year(2020)) for serial in serials]
    body = sequence(
        der(INTEGER, b"\1"),
        algorithm,
        issuer.subject,
        *map(new_year, years),
        sequence(*entries) if entries else b"",
        der(0xA0, sequence(*extensions)) if extensions else b"",
    )
    return signed(body, algorithm, issuer.key)


def serve(sandbox: Sandbox, directory: Path) -> str:
    """Serves the files of a directory over HTTP, and returns the URL."""

    class Handler(http.server.SimpleHTTPRequestHandler):
        def log_message(self, format: str, *args: object) -> None:
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Handler, directory=directory))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    sandbox.on_close(server.server_close)
    sandbox.on_close(server.shutdown)
    return f"http://127.0.0.1:{server.server_port}"
