"""The two sides of an overload test: connections that flood a server, and well-behaved clients beside them."""

import contextlib
import itertools
import selectors
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterable
from typing import cast

from harness import wire
from harness.server import SELECTOR_THREADS, Server
from harness.types import required
from harness.wire import Address, blob
from security import calls

SHORT_TIMEOUT_MS = 3000
# Long enough for a session with that timeout to expire, if the server neglects the session.
FLOOD_S = 4
PING = blob(struct.pack(">ii", -2, wire.PING))


def frame(name: str, body: bytes = b"") -> bytes:
    return blob(struct.pack(">ii", 1, calls.OP[name]) + body)


def handshake(timeout_ms: int = 60_000) -> bytes:
    return blob(struct.pack(">iqiq", 0, 0, timeout_ms, 0) + blob(bytes(16)) + b"\0")


class Flood:
    """Connections that send as fast as the server reads. One thread drives all of them."""

    def __init__(self) -> None:
        self.selector = selectors.DefaultSelector()
        self.sockets: list[socket.socket] = []
        self.scratch = bytearray(1 << 20)
        self.sent_bytes = 0

    def add(
        self,
        port: Address,
        count: int,
        chunks: Callable[[], Iterable[bytes]],
        *,
        reads: bool = False,
        session: bool = True,
    ) -> None:
        """Opens `count` connections, each of which sends `chunks()`. With `reads`, responses are read and discarded."""
        for _ in range(count):
            sock = socket.socket()
            self.sockets.append(sock)
            # With the defaults of the loopback interface, the kernel would buffer what the server is meant to face.
            if not reads:
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 128 << 10)
            sock.settimeout(wire.PATIENCE)
            sock.connect(wire.address_of(port))
            if session:
                sock.sendall(handshake())
            events = selectors.EVENT_WRITE | (selectors.EVENT_READ if reads else 0)
            self.selector.register(sock, events, [iter(chunks()), b""])
        for sock in self.sockets[-count:]:
            if session:
                assert sock.recv(4096), "the server refused a session before the flood"
            sock.setblocking(False)

    def run_until(self, condition: Callable[[], object]) -> None:
        while not condition():
            for key, events in self.selector.select(0.05):
                try:
                    if events & selectors.EVENT_READ and not cast(socket.socket, key.fileobj).recv_into(self.scratch):
                        raise ConnectionResetError
                    if events & selectors.EVENT_WRITE:
                        self.send(key)
                except BlockingIOError:
                    pass
                except OSError:
                    self.selector.unregister(key.fileobj)

    def send(self, key: selectors.SelectorKey) -> None:
        chunks, rest = key.data
        if rest := rest or memoryview(next(chunks, b"")):
            sent = cast(socket.socket, key.fileobj).send(rest)
            self.sent_bytes += sent
            key.data[1] = rest[sent:]
        elif key.events & selectors.EVENT_READ:
            self.selector.modify(key.fileobj, selectors.EVENT_READ, key.data)
        else:
            self.selector.unregister(key.fileobj)

    def close(self) -> None:
        self.selector.close()
        for sock in self.sockets:
            sock.close()


class Repeater(threading.Thread):
    """Calls `step` again and again, until `stop` or the first exception."""

    def __init__(self, step: Callable[[], None], pause_s: float) -> None:
        super().__init__(daemon=True)
        self.step, self.pause_s = step, pause_s
        self.count, self.stopping = 0, threading.Event()
        self.error: Exception | None = None
        self.start()

    def run(self) -> None:
        try:
            while not self.stopping.wait(self.pause_s):
                self.step()
                self.count += 1
        except Exception as error:
            self.error = error

    def check(self) -> None:
        if self.error:
            raise self.error

    def stop(self) -> None:
        self.stopping.set()
        self.join()
        self.check()


class Bystanders:
    """Clients that must neither lose their connections nor starve. Their latency is not checked.

    Lock holders have a short timeout and only send pings, one holder for each I/O thread. A worker writes and reads.
    """

    def __init__(self, server: Server) -> None:
        self.holders = [server.connect(SHORT_TIMEOUT_MS) for _ in range(SELECTOR_THREADS)]
        self.worker = server.connect(60_000)
        self.locks = [holder.create("/lock", flags=3) for holder in self.holders]
        self.path = self.worker.create("/worker", flags=3)
        self.values = (b"%d" % number for number in itertools.count())
        self.pings, self.rounds = Repeater(self.ping, 0.1), Repeater(self.write_and_read, 0.05)

    def ping(self) -> None:
        # Like a real client, a holder does not wait for the response to one ping before sending the next.
        for holder in self.holders:
            holder.send(wire.PING)

    def write_and_read(self) -> None:
        value = next(self.values)
        assert self.worker.call(wire.SET, calls.set_data(self.path, value))[0] == 0
        assert required(self.worker.read(self.path))[0] == value

    def progress(self) -> Callable[[], bool]:
        """Returns a condition that holds once the worker has begun and completed another round."""
        wanted = self.rounds.count + 2

        def condition() -> bool:
            self.pings.check()
            self.rounds.check()
            return self.rounds.count >= wanted

        return condition

    def check(self) -> None:
        self.rounds.stop()
        assert all(map(self.worker.exists, self.locks)), "the session of a bystander expired"
        self.pings.stop()
        for holder in self.holders:
            for _ in range(self.pings.count):
                assert holder.receive(-2)[0] == 0

    def close(self) -> None:
        self.pings.stopping.set()
        self.rounds.stopping.set()
        for connection in (*self.holders, self.worker):
            with contextlib.suppress(OSError):
                connection.socket.shutdown(socket.SHUT_RDWR)
            connection.drop()


def after(seconds: float) -> Callable[[], bool]:
    deadline = time.monotonic() + seconds
    return lambda: time.monotonic() > deadline
