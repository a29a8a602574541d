"""What the tests of local sessions and of read-only mode share."""

import re
from typing import Any

from harness import wire
from harness.server import Server
from harness.session import multi_body
from harness.types import required
from harness.wire import CREATE, create_body

LOCAL_SESSIONS = {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}
MIXES = ["java", "ferrokeeper", "ferrokeeper,java,ferrokeeper observer=ferrokeeper"]


class Connection(wire.Connection):
    """A connection with the readOnly flag of the handshake, in both directions."""

    def __init__(self, server: Server, timeout_ms: int = 30_000, read_only: bool = False, **options: Any) -> None:
        self.accepts_read_only, self.is_read_only = read_only, None
        super().__init__(server.port, timeout_ms, **options)

    def write(self, body: bytes) -> None:
        if self.is_read_only is None:
            body = body[:-1] + bytes([self.accepts_read_only])
        super().write(body)

    def frame(self) -> bytes:
        frame = super().frame()
        if self.is_read_only is None:
            self.is_read_only = frame[-1] == 1
        return frame

    @property
    def id(self) -> int:
        return self.session.id % 2**64

    @property
    def creator(self) -> int:
        """The id of the server that created the session."""
        return self.id >> 56


def multi_create(*creates: tuple[str, int]) -> bytes:
    """The body of a multi, from (path, flags) pairs."""
    return multi_body((CREATE, create_body(path, b"", flags)) for path, flags in creates)


def session_ids(server: Server) -> tuple[set[int], ...]:
    """The local and the global sessions in the response to `dump`."""
    local, _, rest = required(server.four_letter("dump")).partition("\nGlobal Session")
    assert rest, f"the dump of {server} has no section for global sessions"
    sections = local, rest.partition("\nephemeral nodes dump:")[0]
    return tuple({int(id, 16) for id in re.findall(r"^\t?0x([0-9a-f]+)(?:\t\d+ms)?$", part, re.M)} for part in sections)


def session_counts(server: Server) -> tuple[int, int]:
    metrics = server.mntr()
    return int(metrics["local_sessions"]), int(metrics["global_sessions"])
