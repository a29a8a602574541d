"""A client session that survives the loss of servers, and reports a write whose outcome is unknown."""

import random
import struct
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Literal

from harness import wire
from harness.types import required
from harness.wire import (
    BAD_VERSION,
    CHILDREN2,
    CLOSE,
    CREATE2,
    DELETE,
    EXISTS,
    GET,
    NO_NODE,
    NODE_EXISTS,
    PING,
    SET,
    Address,
    Lost,
    Reader,
    Refused,
    Request,
    Response,
    Stat,
    blob,
    create_body,
    text,
)

GET_ACL, SYNC, RECONFIG, AUTH, SET_WATCHES2, ADD_WATCH = 6, 9, 16, 100, 105, 106
SESSION_EXPIRED, SESSION_MOVED = -112, -118
PING_XID = -2
EPHEMERAL, SEQUENTIAL = 1, 2
CREATED, DELETED, DATA_CHANGED, CHILDREN_CHANGED = 1, 2, 3, 4
PERSISTENT, RECURSIVE = 0, 1

PATIENCE = 90  # seconds

# A watch event: its type, such as DATA_CHANGED, the path, and the zxid.
type Event = tuple[int, str, int]


class Unknown(Exception):
    """The connection ended before the response. The write may have been applied, may be applied later, or never."""


class Moved(Exception):
    """The server rejected the request because the session has moved to another server."""


class SessionLost(AssertionError):
    """A server reports that the session has expired."""


class NoServer(AssertionError):
    """No server accepted the session within `Session.patience_s`."""


class Violation(AssertionError):
    """A response breaks one of ZooKeeper's guarantees."""


def check(error: int, *allowed: int) -> int:
    if error and error not in allowed:
        raise Violation(f"unexpected error {error}")
    return error


class Connection(wire.Connection):
    """A `wire.Connection` that collects watch events, and treats a timeout as a lost connection."""

    def __init__(self, port: Address, patience_s: float, **rest: Any) -> None:
        self.patience_s = patience_s
        self.port = port
        self.events: list[Event] = []
        self.catching_up = False  # while setWatches reports the changes that the session missed
        super().__init__(port, patience=patience_s, **rest)

    def write(self, body: bytes) -> None:
        try:
            super().write(body)
        except AssertionError as error:
            raise Lost("write timed out") from error

    def frame(self) -> bytes:
        try:
            return super().frame()
        except AssertionError as error:
            raise Lost("read timed out") from error

    def event(self, reply: Reader, zxid: int) -> None:
        kind, _state = reply.take(">ii")
        path = reply.text()
        # Since 3.9 an event carries the zxid of its transaction; older servers send -1. The event must precede every
        # response that reflects that transaction.
        if zxid > 0 and zxid <= self.last_zxid and not self.catching_up:
            raise Violation(f"event {kind} of {path} at {zxid:#x} follows a response at {self.last_zxid:#x}")
        self.events.append((kind, path, zxid))

    def receive(self, wanted_xid: int) -> Response:
        while True:
            reply = Reader(self.frame())
            xid, zxid, error = reply.take(">iqi")
            if xid == -1:
                self.event(reply, zxid)
                continue
            if xid == PING_XID and wanted_xid != PING_XID:
                continue
            if xid != wanted_xid:
                raise Violation(f"response to xid {xid}, expected {wanted_xid}")
            if zxid > 0:
                if zxid < self.last_zxid:
                    raise Violation(f"zxid went back from {self.last_zxid:#x} to {zxid:#x}")
                self.last_zxid = zxid
            return error, reply

    def special(self, xid: int, opcode: int, body: bytes) -> Response:
        """A request with a fixed xid."""
        self.write(struct.pack(">ii", xid, opcode) + body)
        return self.receive(xid)


def multi_body(parts: Iterable[Request]) -> bytes:
    """The body of a multi request, from a list of (opcode, body)."""
    operations = b"".join(struct.pack(">ibi", opcode, 0, -1) + body for opcode, body in parts)
    return operations + struct.pack(">ibi", -1, 1, -1)


def set_body(path: str, data: bytes, version: int) -> bytes:
    return text(path) + blob(data) + struct.pack(">i", version)


def reconfig_body(joining: str | None, leaving: str | None, members: str | None, version: int) -> bytes:
    fields = (struct.pack(">i", -1) if value is None else text(value) for value in (joining, leaving, members))
    return b"".join(fields) + struct.pack(">q", version)


def strings(values: Sequence[str]) -> bytes:
    return struct.pack(">i", len(values)) + b"".join(map(text, values))


class Session:
    """Retries reads. A write whose response is lost raises `Unknown`, and the next request reconnects."""

    patience_s: float = PATIENCE  # how long to look for a server

    def __init__(
        self, ports: Callable[[], Sequence[Address]], timeout_ms: int = 30_000, first: int = 0, auth: str | None = None
    ) -> None:
        """`ports()` returns the addresses to try, starting at index `first`. `auth` is a digest "user:password"."""
        self.ports, self.timeout_ms, self.auth = ports, timeout_ms, auth
        self.connection: Connection | None = None
        self.session: wire.Session | None = None
        self.last_zxid = self.xid = 0
        self.turn = first
        # (path, mode) to restore after a reconnect; the mode is PERSISTENT, RECURSIVE or "data"
        self.watched: list[tuple[str, int | Literal["data"]]] = []
        self.on_connect: list[Callable[[], object]] = []
        self.reconnects = -1
        self.read_timeout_s = max(0.7, min(4.0, timeout_ms / 3000))

    @property
    def id(self) -> int:
        return required(self.session).id

    @property
    def port(self) -> Address | None:
        return self.connection.port if self.connection else None

    # -- connection --

    def connect(self) -> None:
        """Tries the servers in turn until one accepts the session."""
        deadline = time.monotonic() + self.patience_s
        reasons = {}
        while time.monotonic() < deadline:
            ports = self.ports()
            port = ports[self.turn % len(ports)] if ports else None
            if port is not None:
                try:
                    return self.connect_to(port)
                except Lost as error:
                    reasons[port] = str(error)
            self.turn += 1
            self.back_off()
        raise NoServer(
            f"session {self.session and hex(self.session.id)}, last zxid {self.last_zxid:#x}, found no server: "
            f"{reasons}"
        )

    def back_off(self) -> None:
        time.sleep(0.02 + random.random() * 0.05)

    def connect_to(self, port: Address) -> None:
        try:
            connection = Connection(
                port, self.read_timeout_s, timeout_ms=self.timeout_ms, session=self.session, last_zxid=self.last_zxid
            )
        except Refused:
            if self.session is None:
                raise Lost("new session refused") from None
            raise SessionLost(f"session {self.session.id:#x} has expired (port {port})") from None
        connection.xid = self.xid
        try:
            if self.auth:
                error, _ = connection.special(
                    -4, AUTH, struct.pack(">i", 0) + text("digest") + blob(self.auth.encode())
                )
                check(error)
            if self.watched and self.session is not None:
                self.restore_watches(connection)
        except Lost:
            connection.drop()
            raise
        if self.session is None:
            self.session = connection.session
        self.connection = connection
        self.reconnects += 1
        for callback in self.on_connect:
            callback()

    def restore_watches(self, connection: Connection) -> None:
        connection.catching_up = True
        paths = lambda wanted: strings([path for path, mode in self.watched if mode == wanted])
        body = (
            struct.pack(">q", self.last_zxid)
            + paths("data")
            + strings([])
            + strings([])
            + paths(PERSISTENT)
            + paths(RECURSIVE)
        )
        error, _ = connection.special(-8, SET_WATCHES2, body)
        check(error)
        connection.catching_up = False

    def lose(self) -> None:
        """Drops the connection. The next request goes to the next server."""
        if self.connection:
            self.last_zxid = max(self.last_zxid, self.connection.last_zxid)
            self.xid = self.connection.xid
            self.connection.drop()
            self.connection = None
            self.turn += 1

    def take_events(self) -> list[Event]:
        if not self.connection:
            return []
        events, self.connection.events = self.connection.events, []
        return events

    # -- requests --

    def attempt(self, opcode: int, body: bytes) -> Response:
        """Sends one request and returns (error, reply). Raises `Lost` if there is no response."""
        if self.connection is None:
            self.connect()
        try:
            error, reply = required(self.connection).call(opcode, body)
        except Lost:
            self.lose()
            raise
        self.last_zxid = max(self.last_zxid, required(self.connection).last_zxid)
        if error == SESSION_EXPIRED:
            raise SessionLost(f"session {self.id:#x} has expired (port {self.port})")
        if error == SESSION_MOVED:
            self.lose()
            raise Moved()
        return error, reply

    def read(self, opcode: int, body: bytes) -> Response:
        deadline = time.monotonic() + self.patience_s
        while True:
            try:
                return self.attempt(opcode, body)
            except Lost, Moved:
                if time.monotonic() > deadline:
                    raise NoServer(f"no response to opcode {opcode} of session {self.id:#x}") from None

    def write(self, opcode: int, body: bytes) -> Response:
        """Returns (error, reply) or raises `Unknown`. Retries only a request that failed with SESSION_MOVED."""
        while True:
            if self.connection is None:
                self.connect()
            try:
                return self.attempt(opcode, body)
            except Lost as error:
                raise Unknown(str(error)) from None
            except Moved:
                pass

    def ping(self) -> None:
        """Keeps the session alive and receives pending events."""
        if self.connection is None:
            self.connect()
        try:
            required(self.connection).call(PING)
        except Lost:
            self.lose()

    def wait_events(self, patience_s: float) -> None:
        """Waits up to `patience_s` for a watch event on the current connection."""
        if self.connection is None:
            self.connect()
        connection = required(self.connection)
        if connection.events:
            return
        connection.socket.settimeout(patience_s)
        try:
            # Only waits for bytes. The ping below parses them.
            if not connection.buffer:
                try:
                    data = connection.socket.recv(65536)
                except TimeoutError:
                    connection.socket.settimeout(connection.patience_s)
                    return
                if not data:
                    raise Lost("closed")
                connection.buffer += data
            connection.socket.settimeout(connection.patience_s)
        except OSError, Lost:
            self.lose()
            return
        self.ping()

    def get(self, path: str, watch: bool = False) -> tuple[bytes | None, Stat] | None:
        """(data, stat), or None."""
        error, reply = self.read(GET, text(path) + (b"\1" if watch else b"\0"))
        return None if check(error, NO_NODE) else (reply.blob(), reply.stat())

    def get_existing(self, path: str, watch: bool = False) -> tuple[bytes, Stat]:
        """Like `get`, for a znode that must exist, and whose data must not be null."""
        data, stat = required(self.get(path, watch))
        return required(data), stat

    def exists(self, path: str, watch: bool = False) -> Stat | None:
        error, reply = self.read(EXISTS, text(path) + (b"\1" if watch else b"\0"))
        return None if check(error, NO_NODE) else reply.stat()

    def children(self, path: str, watch: bool = False) -> list[str]:
        error, reply = self.read(CHILDREN2, text(path) + (b"\1" if watch else b"\0"))
        check(error)
        return sorted(reply.text() for _ in range(reply.take(">i")))

    def sync(self, path: str = "/") -> None:
        check(self.read(SYNC, text(path))[0])

    def watch(self, path: str, mode: int) -> None:
        """Adds a persistent watch, which is restored after every reconnect."""
        error, _ = self.read(ADD_WATCH, text(path) + struct.pack(">i", mode))
        check(error)
        self.watched.append((path, mode))

    def create(self, path: str, data: bytes = b"", flags: int = 0) -> tuple[str, Stat] | int:
        """(path, stat), NODE_EXISTS or NO_NODE; may raise Unknown."""
        error, reply = self.write(CREATE2, create_body(path, data, flags))
        return check(error, NODE_EXISTS, NO_NODE) or (reply.text(), reply.stat())

    def set(self, path: str, data: bytes, version: int = -1) -> Stat | int:
        """stat, BAD_VERSION or NO_NODE; may raise Unknown."""
        error, reply = self.write(SET, set_body(path, data, version))
        return check(error, BAD_VERSION, NO_NODE) or reply.stat()

    def delete(self, path: str, version: int = -1) -> int:
        """0, BAD_VERSION or NO_NODE; may raise Unknown."""
        error, _ = self.write(DELETE, text(path) + struct.pack(">i", version))
        return check(error, BAD_VERSION, NO_NODE)

    def ensure(self, path: str, data: bytes = b"", flags: int = 0) -> None:
        """Retries a create until the znode exists. Nobody else may create or delete the znode meanwhile."""
        while True:
            try:
                result = self.create(path, data, flags)
            except Unknown:
                continue
            if result == NO_NODE:
                raise Violation(f"{path} has no parent")
            return

    def reconfig(
        self, joining: str | None = None, leaving: str | None = None, members: str | None = None, version: int = -1
    ) -> tuple[str, Stat] | int:
        """(config, stat) or the error code; may raise Unknown."""
        error, reply = self.write(RECONFIG, reconfig_body(joining, leaving, members, version))
        return error or (reply.text(), reply.stat())

    def send_reconfig(self, joining: str | None = None, leaving: str | None = None) -> None:
        """Sends a reconfig request without waiting for the response."""
        required(self.connection).send(RECONFIG, reconfig_body(joining, leaving, None, -1))

    def close(self) -> bool:
        """Closes the session. Returns False if the response was lost; the session then expires at the latest."""
        try:
            error, _ = self.write(CLOSE, b"")
            check(error)
            return True
        except Unknown:
            return False
        finally:
            self.lose()
