"""A relay that records which requests a client sends, and which of them the server cannot handle."""

import collections
import struct

from harness.relay import Relay
from harness.wire import MULTI

MULTI_READ = 22
MARSHALLING_ERROR, UNIMPLEMENTED = -5, -6


class RecordingRelay(Relay):
    """`requests` counts opcodes, and (opcode, first operation) for multi and multiRead. `errors` has (xid, error)."""

    def __init__(self, sandbox, server_port):
        self.requests, self.errors = collections.Counter(), []
        super().__init__(sandbox, server_port)

    def switch_to(self, server_port):
        """Disconnects the clients, sends new connections to another server, and resets `requests`."""
        self.target_port = server_port
        self.disconnect()
        self.requests = collections.Counter()

    def highest_opcode(self):
        return max((key for key in list(self.requests) if isinstance(key, int)), default=0)

    def tap(self, chunks, is_request):
        record = self.record_request if is_request else self.record_response
        buffer, is_handshake = b"", True
        for chunk in chunks:
            buffer += chunk
            while len(buffer) >= 4 and len(buffer) >= (end := 4 + struct.unpack_from(">i", buffer)[0]):
                if not is_handshake:
                    record(buffer[4:end])
                buffer, is_handshake = buffer[end:], False
            yield chunk

    def record_request(self, frame):
        _, opcode = struct.unpack_from(">ii", frame)
        self.requests[opcode] += 1
        if opcode in (MULTI, MULTI_READ):
            self.requests[opcode, struct.unpack_from(">i", frame, 8)[0]] += 1

    def record_response(self, frame):
        xid, _, error = struct.unpack_from(">iqi", frame)
        if error in (MARSHALLING_ERROR, UNIMPLEMENTED):
            self.errors.append((xid, error))
