"""A TCP proxy that records which requests a client sends, and which of them the server cannot handle."""

import collections
import contextlib
import socket
import struct
import threading

from harness.wire import MULTI

MULTI_READ = 22
MARSHALLING_ERROR, UNIMPLEMENTED = -5, -6


def shut_down(*sockets):
    for each in sockets:
        with contextlib.suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)


class Proxy:
    """`requests` counts opcodes, and (opcode, first operation) for multi and multiRead. `errors` has (xid, error)."""

    def __init__(self, sandbox, server_port):
        self.server_port = server_port
        self.requests, self.errors, self.sockets = collections.Counter(), [], []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        sandbox.on_close(self.close)
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self):
        shut_down(self.listener, *self.sockets)
        self.listener.close()

    def switch_to(self, server_port):
        """Disconnects the clients, sends new connections to another server, and resets `requests`."""
        self.server_port = server_port
        connected, self.sockets = self.sockets, []
        shut_down(*connected)
        self.requests = collections.Counter()

    def highest_opcode(self):
        return max((key for key in list(self.requests) if isinstance(key, int)), default=0)

    def accept(self):
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            try:
                server = socket.create_connection(("127.0.0.1", self.server_port))
            except OSError:
                client.close()
                continue
            self.sockets += [client, server]
            for direction in ((client, server, self.record_request), (server, client, self.record_response)):
                threading.Thread(target=self.forward, args=direction, daemon=True).start()

    def forward(self, source, target, record):
        buffer, is_handshake = b"", True
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                buffer += data
                while len(buffer) >= 4 and len(buffer) >= (end := 4 + struct.unpack_from(">i", buffer)[0]):
                    if not is_handshake:
                        record(buffer[4:end])
                    buffer, is_handshake = buffer[end:], False
                target.sendall(data)
        shut_down(source, target)

    def record_request(self, frame):
        _, opcode = struct.unpack_from(">ii", frame)
        self.requests[opcode] += 1
        if opcode in (MULTI, MULTI_READ):
            self.requests[opcode, struct.unpack_from(">i", frame, 8)[0]] += 1

    def record_response(self, frame):
        xid, _, error = struct.unpack_from(">iqi", frame)
        if error in (MARSHALLING_ERROR, UNIMPLEMENTED):
            self.errors.append((xid, error))
