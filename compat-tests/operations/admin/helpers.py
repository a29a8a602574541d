"""What the tests of the AdminServer share."""

import base64
import contextlib
import hashlib
import ssl
import struct
import threading
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from harness.server import HttpResponse, Server
from harness.session import Session
from harness.types import Json
from harness.waiting import PATIENCE, eventually
from harness.wire import text

SET_ACL = 7
ALL_PERMISSIONS, READ = 31, 1
# The timeout of a session that outlives the tests without pings.
HOUR_MS = 3_600_000

# Values of the Authorization header.
AS_ROOT = {"Authorization": "digest root:secret"}
BY_IP = {"Authorization": "ip"}

JAVA = pytest.param("java", marks=pytest.mark.java)
on_both_servers = pytest.mark.parametrize("kind", [JAVA, "ferrokeeper"])


def get(
    server: Server, path: str, headers: dict[str, str] | None = None, tls: ssl.SSLContext | None = None
) -> HttpResponse:
    return server.http("GET", path, None, headers, tls)


def command(server: Server, name: str) -> Json:
    """The JSON response to a command, which must have the status 200."""
    response = get(server, f"/commands/{name}")
    assert response.status == 200, (name, response.status, response.body)
    return response.json()


def wait_for_command(server: Server, path: str, tls: ssl.SSLContext | None = None) -> None:
    """Waits until a command succeeds, where `Server.start` does not know its URL."""

    def succeeds() -> bool | None:
        server.must_run()
        with contextlib.suppress(OSError):
            response = get(server, path, tls=tls)
            return response.status == 200 and response.json()["error"] is None

    eventually(f"{server} to serve {path}", succeeds)


def open_session(server: Server, **options: Any) -> Session:
    """A session that keeps its connection, and so its watches, however slow the machine is."""
    session = server.session(HOUR_MS, **options)
    session.read_timeout_s = PATIENCE
    return session


def populate(server: Server) -> Session:
    """Creates znodes, an ephemeral and watches, the same on every server. Returns the session that owns them."""
    session = open_session(server)
    session.ensure("/app")
    session.ensure("/app/n", b"data")
    session.create("/app/e", b"x", flags=1)
    session.get("/app", watch=True)
    session.exists("/nope", watch=True)
    session.children("/app", watch=True)
    return session


def restrict(
    session: Session, path: str, user: str = "root", password: str = "secret", world_readable: bool = False
) -> None:
    """Sets an ACL that gives all permissions to one digest user."""
    digest = base64.b64encode(hashlib.sha1(f"{user}:{password}".encode()).digest()).decode()
    entries = [(READ, "world", "anyone")] if world_readable else []
    entries.append((ALL_PERMISSIONS, "digest", f"{user}:{digest}"))
    acl = b"".join(struct.pack(">i", permissions) + text(scheme) + text(id) for permissions, scheme, id in entries)
    error, _ = session.write(SET_ACL, text(path) + struct.pack(">i", len(entries)) + acl + struct.pack(">i", -1))
    assert error == 0, f"setACL {path}: error {error}"


@contextlib.contextmanager
def under_load(server: Server) -> Generator[None]:
    """Alternates writes and reads of /app/config in the background."""
    stop = threading.Event()

    def load() -> None:
        session, count = open_session(server), 0
        while not stop.is_set():
            session.set("/app/config", b"retries=%d\ncolour=blue\n" % count)
            session.get("/app/config")
            count += 1
        session.close()

    with ThreadPoolExecutor() as pool:
        task = pool.submit(load)
        try:
            yield
        finally:
            stop.set()
            task.result()
