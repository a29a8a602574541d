"""Just enough of the client protocol to write, pipelined, and to see exactly what is answered."""

import socket
import struct
from collections.abc import Callable
from typing import Any, NamedTuple, TypedDict

from harness.types import required

PATIENCE = 60  # seconds; only a broken server lets a test wait that long

CREATE, DELETE, EXISTS, GET, SET, CHECK, MULTI, CREATE2, CHILDREN2, PING, CLOSE = 1, 2, 3, 4, 5, 13, 14, 15, 12, 11, -11
NO_NODE, BAD_VERSION, NODE_EXISTS, NOT_EMPTY, INCONSISTENT = -101, -103, -110, -111, -2

# A port of 127.0.0.1, or a host and a port.
type Address = int | tuple[str, int]
# The opcode and the body.
type Request = tuple[int, bytes]
# The error code, which is 0 for success, and the body.
type Response = tuple[int, Reader]
# Connects to a host and a port within so many seconds, like `socket.create_connection`.
type Transport = Callable[[tuple[str, int], float], socket.socket]


class Stat(NamedTuple):
    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    owner: int
    length: int
    children: int
    pzxid: int


class Session(NamedTuple):
    id: int
    password: bytes
    timeout: int


class ConnectOptions(TypedDict, total=False):
    """The options of `Connection`, for functions that pass them on."""

    session: Session | None
    last_zxid: int
    patience: float
    transport: Transport | None
    read_only: bool


class Lost(Exception):
    """The connection ended."""


class Refused(Exception):
    """The server says that there is no such session."""


def text(value: str) -> bytes:
    data = value.encode()
    return struct.pack(">i", len(data)) + data


def blob(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


OPEN_ACL = struct.pack(">ii", 1, 31) + text("world") + text("anyone")


def create_body(path: str, data: bytes, flags: int) -> bytes:
    return text(path) + blob(data) + OPEN_ACL + struct.pack(">i", flags)


class Reader:
    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, form: str) -> Any:
        size = struct.calcsize(form)
        if self.at + size > len(self.data):
            raise AssertionError(f"a reply of {len(self.data)} bytes is too short")
        values = struct.unpack_from(form, self.data, self.at)
        self.at += size
        return values if len(values) > 1 else values[0]

    def blob(self) -> bytes | None:
        size = self.take(">i")
        if size < 0:
            return None
        self.at += size
        return self.data[self.at - size : self.at]

    def text(self) -> str:
        return required(self.blob()).decode()

    def stat(self) -> Stat:
        return Stat(*self.take(">qqqqiiiqiiq"))


def address_of(port: Address) -> tuple[str, int]:
    """A number is a port of this machine; else it is a host and a port."""
    return port if isinstance(port, tuple) else ("127.0.0.1", port)


class Connection:
    """A connection with its session: a new one, or the one given. Any end of the connection raises Lost."""

    def __init__(
        self,
        port: Address,
        timeout_ms: int | None = None,
        session: Session | None = None,
        last_zxid: int = 0,
        patience: float = PATIENCE,
        transport: Transport | None = None,
        read_only: bool = False,
    ) -> None:
        """`transport(address, patience)` returns the connected socket."""
        wanted = session or Session(0, bytes(16), required(timeout_ms))
        self.xid = 0
        self.last_zxid = last_zxid
        self.buffer = b""
        try:
            self.socket = (transport or socket.create_connection)(address_of(port), patience)
        except OSError as error:
            raise Lost(str(error)) from error
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        head = struct.pack(">iqiq", 0, last_zxid, wanted.timeout, wanted.id)
        self.write(head + blob(wanted.password) + bytes([read_only]))
        reply = Reader(self.frame())
        _, timeout, session_id = reply.take(">iiq")
        if timeout <= 0:
            self.drop()
            raise Refused(f"session {wanted.id:#x}")
        self.session = Session(session_id, required(reply.blob()), timeout)
        if session is not None and session_id != session.id:
            raise AssertionError(f"asked for session {session.id:#x}, got {session_id:#x}")

    def write(self, body: bytes) -> None:
        try:
            self.socket.sendall(blob(body))
        except TimeoutError as error:
            raise AssertionError("the server reads no more") from error
        except OSError as error:
            raise Lost(str(error)) from error

    def frame(self) -> bytes:
        while True:
            if len(self.buffer) >= 4:
                size = struct.unpack_from(">i", self.buffer)[0] + 4
                if len(self.buffer) >= size:
                    frame, self.buffer = self.buffer[4:size], self.buffer[size:]
                    return frame
            try:
                data = self.socket.recv(65536)
            except TimeoutError as error:
                raise AssertionError("no answer") from error
            except OSError as error:
                raise Lost(str(error)) from error
            if not data:
                raise Lost("closed")
            self.buffer += data

    def send(self, opcode: int, body: bytes = b"") -> int:
        if opcode == PING:
            self.write(struct.pack(">ii", -2, PING))
            return -2
        self.xid += 1
        self.write(struct.pack(">ii", self.xid, opcode) + body)
        return self.xid

    def receive(self, wanted_xid: int) -> Response:
        """The next reply, which has to be that request's: (error, reader)."""
        reply = Reader(self.frame())
        xid, zxid, error = reply.take(">iqi")
        if xid != wanted_xid:
            raise AssertionError(f"reply to {xid}, expected {wanted_xid}")
        if zxid < self.last_zxid:
            raise AssertionError(f"zxid went back from {self.last_zxid:#x} to {zxid:#x}")
        self.last_zxid = zxid
        return error, reply

    def call(self, opcode: int, body: bytes = b"") -> Response:
        return self.receive(self.send(opcode, body))

    def create(self, path: str, data: bytes = b"", flags: int = 0) -> str:
        error, reply = self.call(CREATE, create_body(path, data, flags))
        if error:
            raise AssertionError(f"create {path}: error {error}")
        return reply.text()

    def exists(self, path: str) -> Stat | None:
        """The stat, or None."""
        error, reply = self.call(EXISTS, text(path) + b"\0")
        if error not in (0, NO_NODE):
            raise AssertionError(f"exists {path}: error {error}")
        return None if error else reply.stat()

    def read(self, path: str) -> tuple[bytes | None, Stat] | None:
        """(data, stat), or None."""
        error, reply = self.call(GET, text(path) + b"\0")
        if error not in (0, NO_NODE):
            raise AssertionError(f"get {path}: error {error}")
        return None if error else (reply.blob(), reply.stat())

    def children(self, path: str) -> list[str]:
        error, reply = self.call(CHILDREN2, text(path) + b"\0")
        if error:
            raise AssertionError(f"children {path}: error {error}")
        return sorted(reply.text() for _ in range(reply.take(">i")))

    def close(self) -> None:
        error, _ = self.call(CLOSE)
        if error:
            raise AssertionError(f"closeSession: error {error}")
        self.drop()

    def drop(self) -> None:
        self.socket.close()
