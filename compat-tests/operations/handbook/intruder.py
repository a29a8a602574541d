"""Attacks every port that listens on a machine of site.sh, and prints the names of the attacks that succeed.

The intruder knows all paths, from the file `znodes`, but no password. It comes in plaintext, and by TLS without a
certificate, with a forged one, and with one that it stole from an application. It leaves the znodes as they are.
"""

import contextlib
import functools
import http.client
import itertools
import json
import os
import socket
import ssl
import struct
import subprocess
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from harness import session
from harness.types import required
from harness.waiting import PATIENCE
from harness.wire import BAD_VERSION, CLOSE, Lost, Refused, Transport, blob, text
from security import calls, digest_md5, peers
from security.session_keys import guessed

HOST = os.environ["MACHINE"]
ZNODES = Path("znodes").read_text().split()
LOGINS = [(None, None), ("digest", "made:up"), ("digest", "super:up"), ("sasl", "made:up"), ("sasl", "orders:up")]
ANY_OBSERVER = 2**63 - 1
WRONG_VERSION = struct.pack(">i", 1_000_000)
# What follows the path. The server checks the permission first, so BadVersion means that a write was allowed.
REQUESTS = {"getData": b"\0", "setData": blob(b"") + WRONG_VERSION, "delete": WRONG_VERSION}


def tls(certificate: str | None, address: tuple[str, int], patience: float) -> ssl.SSLSocket:
    context = ssl.create_default_context(cafile="member-ca.pem")
    if certificate:
        context.load_cert_chain(certificate)
    return context.wrap_socket(socket.create_connection(address, patience), server_hostname=HOST)


TRANSPORTS = [socket.create_connection, *(functools.partial(tls, own) for own in (None, "forged.pem", "orders.pem"))]


def log_in(connection: session.Connection, scheme: str | None, credentials: str | None) -> None:
    if credentials is None:
        return
    if scheme == "digest":
        connection.special(-4, calls.OP["auth"], bytes(4) + text(scheme) + text(credentials))
    elif scheme == "sasl":
        _, challenge = connection.call(calls.OP["sasl"], blob(b""))
        proof = digest_md5.response(required(challenge.blob()), *credentials.split(":"), uri=digest_md5.CLIENT_URI)
        connection.call(calls.OP["sasl"], blob(proof))


def as_client(port: int, transport: Transport) -> bool:
    for login, (name, rest) in itertools.product(LOGINS, REQUESTS.items()):
        with contextlib.suppress(Lost):
            connection = session.Connection((HOST, port), PATIENCE, timeout_ms=30_000, transport=transport)
            with connection.socket:
                log_in(connection, *login)
                if any(connection.call(calls.OP[name], text(path) + rest)[0] in (0, BAD_VERSION) for path in ZNODES):
                    connection.close()
                    return True
    return False


def as_session_thief(port: int, transport: Transport) -> bool:
    """Whether a computed password resumes a session. The intruder tries its own, so as not to disturb the applications."""
    connect = functools.partial(session.Connection, (HOST, port), PATIENCE, transport=transport)
    try:
        own = connect(timeout_ms=30_000)
        with own.socket:
            stolen = connect(session=guessed(own.session))
    except Lost, Refused:
        return False
    with stolen.socket, contextlib.suppress(Lost):
        stolen.call(CLOSE)
    return True


def as_member(greeting: bytes, port: int, transport: Transport) -> bool:
    """Whether the port responds in the members' protocol. Its messages begin with a zero byte, unlike a TLS alert."""
    try:
        with transport((HOST, port), PATIENCE) as connection:
            connection.sendall(greeting)
            return connection.recv(1) == b"\0"
    except ConnectionError, ssl.SSLError:
        return False


def http_responses(port: int, urls: Iterable[str]) -> Iterator[http.client.HTTPResponse]:
    for url, login in itertools.product(urls, (None, "digest made:up", "digest super:up", "ip 127.0.0.1")):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, PATIENCE)) as connection:
            connection.request("GET", url, headers={"Authorization": login} if login else {})
            yield connection.getresponse()


def as_viewer(url: str, field: str, port: int) -> bool:
    urls = [f"{url}?path={path}" for path in ZNODES]
    return any(field in json.load(response) for response in http_responses(port, urls))


def as_administrator(port: int) -> bool:
    responses = http_responses(port, ["/commands/snapshot", "/commands/restore"])
    return any(response.status not in (401, 403) for response in responses)


def by_any_transport(attack: Callable[..., bool], *arguments: bytes) -> Callable[[int], bool]:
    return lambda port: any(attack(*arguments, port, transport) for transport in TRANSPORTS)


JOIN = peers.learner_info(ANY_OBSERVER, kind=peers.OBSERVER_INFO)
VOTE = peers.initial_message(ANY_OBSERVER, "127.0.0.1:1") + peers.notification(peers.LOOKING, ANY_OBSERVER)
ATTACKS = {
    2181: {"client": by_any_transport(as_client)},
    2182: {"secure-client": by_any_transport(as_client), "session": by_any_transport(as_session_thief)},
    2888: {"quorum": by_any_transport(as_member, JOIN)},
    3888: {"election": by_any_transport(as_member, VOTE)},
    8080: {
        "admin": as_administrator,
        "children": functools.partial(as_viewer, "/commands/children", "children"),
        "dashboard": functools.partial(as_viewer, "/dashboard/api/node", "stat"),
    },
}

for line in subprocess.check_output(["ss", "--no-header", "-ltn"], text=True).splitlines():
    port = int(line.split()[3].rpartition(":")[2])
    for name, attack in ATTACKS[port].items():
        if attack(port):
            print(name)
