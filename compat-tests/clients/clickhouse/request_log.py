"""A relay that records which requests a client sends, and which of them the server cannot handle."""

import collections
import struct
from collections.abc import Iterator

from harness.relay import Relay
from harness.sandbox import Sandbox
from harness.wire import MULTI

MULTI_READ = 22
MARSHALLING_ERROR, UNIMPLEMENTED = -5, -6


class RecordingRelay(Relay):
    """`requests` counts opcodes, and (opcode, first operation) for multi and multiRead. `errors` has (xid, error)."""

    def __init__(self, sandbox: Sandbox, server_port: int) -> None:
        self.requests: collections.Counter[int | tuple[int, int]] = collections.Counter()
        self.errors: list[tuple[int, int]] = []
        super().__init__(sandbox, server_port)

    def switch_to(self, server_port: int) -> None:
        """Disconnects the clients, sends new connections to another server, and resets `requests`."""
        self.target_port = server_port
        self.disconnect()
        self.requests = collections.Counter()

    def highest_opcode(self) -> int:
        return max((key for key in list(self.requests) if isinstance(key, int)), default=0)

    def tap(self, chunks: Iterator[bytes], is_request: bool) -> Iterator[bytes]:
        record = self.record_request if is_request else self.record_response
        buffer, is_handshake = b"", True
        for chunk in chunks:
            buffer += chunk
            while len(buffer) >= 4 and len(buffer) >= (end := 4 + struct.unpack_from(">i", buffer)[0]):
                if not is_handshake:
                    record(buffer[4:end])
                buffer, is_handshake = buffer[end:], False
            yield chunk

    def record_request(self, frame: bytes) -> None:
        _, opcode = struct.unpack_from(">ii", frame)
        self.requests[opcode] += 1
        if opcode in (MULTI, MULTI_READ):
            self.requests[opcode, struct.unpack_from(">i", frame, 8)[0]] += 1

    def record_response(self, frame: bytes) -> None:
        xid, _, error = struct.unpack_from(">iqi", frame)
        if error in (MARSHALLING_ERROR, UNIMPLEMENTED):
            self.errors.append((xid, error))
