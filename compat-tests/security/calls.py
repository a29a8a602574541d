"""The body of every client request, and a session that sends requests by name."""

import base64
import hashlib
import struct

from harness import session
from harness.server import SUPER_PASSWORD
from harness.session import strings
from harness.wire import INCONSISTENT, Address, Reader, Response, blob, text
from security.servers import LONG_TIMEOUT_MS

READ, WRITE, CREATE, DELETE, ADMIN, ALL = 1, 2, 4, 8, 16, 31
PERMISSIONS = {"read": READ, "write": WRITE, "create": CREATE, "delete": DELETE, "admin": ADMIN}

# fmt: off
OP = {
    "create": 1, "delete": 2, "exists": 3, "getData": 4, "setData": 5, "getACL": 6, "setACL": 7, "getChildren": 8,
    "sync": 9, "ping": 11, "getChildren2": 12, "check": 13, "multi": 14, "create2": 15, "reconfig": 16,
    "checkWatches": 17, "removeWatches": 18, "createContainer": 19, "deleteContainer": 20, "createTTL": 21,
    "multiRead": 22, "auth": 100, "setWatches": 101, "sasl": 102, "getEphemerals": 103, "getAllChildrenNumber": 104,
    "setWatches2": 105, "addWatch": 106, "whoAmI": 107, "createSession": -10, "closeSession": -11,
}
# fmt: on
UNIMPLEMENTED, BAD_ARGUMENTS, NO_AUTH, INVALID_ACL, AUTH_FAILED = -6, -8, -102, -114, -115
NO_WATCHER, RECONFIG_DISABLED, AUTH_REQUIRED, QUOTA_EXCEEDED = -121, -123, -124, -125

ALICE, BOB = "alice:secret", "bob:secret"


def digest_of(user: str) -> str:
    """The digest id of `name:password`."""
    secret = base64.b64encode(hashlib.sha1(user.encode()).digest()).decode()
    return f"{user.split(':')[0]}:{secret}"


def acl(*entries: tuple[int, str, str]) -> bytes:
    """Entries are (permissions, scheme, id)."""
    body = b"".join(struct.pack(">i", permissions) + text(scheme) + text(id_) for permissions, scheme, id_ in entries)
    return struct.pack(">i", len(entries)) + body


OPEN = acl((ALL, "world", "anyone"))
# Grants nothing to any user of these tests.
NOBODY = acl((ALL, "digest", digest_of("nobody:at all")))


def create(path: str, node_acl: bytes = OPEN, flags: int = 0, data: bytes = b"x") -> bytes:
    return text(path) + blob(data) + node_acl + struct.pack(">i", flags)


def create_ttl(path: str, node_acl: bytes = OPEN) -> bytes:
    return create(path, node_acl, 5) + struct.pack(">q", 10**9)


def versioned(path: str) -> bytes:
    return text(path) + struct.pack(">i", -1)


def set_data(path: str, data: bytes = b"changed") -> bytes:
    return text(path) + blob(data) + struct.pack(">i", -1)


def set_acl(path: str, node_acl: bytes) -> bytes:
    return text(path) + node_acl + struct.pack(">i", -1)


def watched(path: str, watch: bool = False) -> bytes:
    return text(path) + bytes([watch])


def numbered(path: str, number: int) -> bytes:
    return text(path) + struct.pack(">i", number)


def multi(*parts: tuple[str, bytes]) -> bytes:
    """Parts are (request name, body)."""
    return session.multi_body([(OP[name], body) for name, body in parts])


def reconfig(joining: str | None = None, leaving: str | None = None) -> bytes:
    optional = lambda value: struct.pack(">i", -1) if value is None else text(value)
    return optional(joining) + optional(leaving) + optional(None) + struct.pack(">q", -1)


def set_watches(count: int, *paths: str) -> bytes:
    """`count` lists of watches as of zxid 0. The paths are data watches, and the other lists are empty."""
    return struct.pack(">q", 0) + strings(list(paths)) + strings([]) * (count - 1)


class Caller(session.Connection):
    """A session that is authenticated as these users, each given as `name:password`."""

    def __init__(self, port: Address, *users: str) -> None:
        super().__init__(port, session.PATIENCE, timeout_ms=LONG_TIMEOUT_MS)
        for user in users:
            assert self.auth("digest", user.encode()) == 0

    def auth(self, scheme: str, data: bytes) -> int:
        return self.special(-4, OP["auth"], struct.pack(">i", 0) + text(scheme) + blob(data))[0]

    def request(self, name: str, body: bytes = b"") -> Response:
        """Returns (error, reply). The error of a multi is that of the operation that failed."""
        error, reply = self.call(OP[name], body)
        if error == 0 and name in ("multi", "multiRead"):
            return first_error(reply), reply
        return error, reply

    def error(self, name: str, body: bytes = b"") -> int:
        return self.request(name, body)[0]

    def do(self, name: str, body: bytes = b"") -> Reader:
        """Returns the reply to a request that must succeed."""
        error, reply = self.request(name, body)
        assert error == 0, name
        return reply

    def is_closed(self) -> bool:
        """Waits for the next byte. True if the server closes the connection instead."""
        try:
            return not self.buffer and self.socket.recv(1) == b""
        except ConnectionResetError:
            return True

    def take_events(self) -> list[tuple[int, str]]:
        """The watch events so far, as (type, path)."""
        self.do("ping")  # Pending events arrive before the response.
        events, self.events = self.events, []
        return [(kind, path) for kind, path, _ in events]


def first_error(reply: Reader) -> int:
    """The error of the operation that failed in a multi. Later operations only report INCONSISTENT."""
    while True:
        kind, done, error = reply.take(">ibi")
        if done:
            return 0
        if kind == -1:
            error = reply.take(">i")
            if error not in (0, INCONSISTENT):
                return error
            continue
        if kind in (OP["create"], OP["create2"]):
            reply.text()
        if kind in (OP["create2"], OP["setData"]):
            reply.stat()
        if kind == OP["getData"]:
            reply.blob(), reply.stat()
        if kind == OP["getChildren"]:
            [reply.text() for _ in range(reply.take(">i"))]


def superuser(port: Address) -> Caller:
    return Caller(port, SUPER_PASSWORD)
