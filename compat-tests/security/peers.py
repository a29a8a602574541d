"""Messages of the quorum and election protocols."""

import struct

FOLLOWER_INFO, OBSERVER_INFO, ACK_EPOCH, ACK, PING, REQUEST, REVALIDATE, SYNC = 11, 16, 18, 3, 5, 1, 6, 7
LEADER_INFO = 17
LOOKING, FOLLOWING, LEADING, OBSERVING = range(4)


def packet(kind: int, zxid: int = 0, data: bytes | None = None) -> bytes:
    """A QuorumPacket. The quorum port uses no length prefix."""
    body = struct.pack(">i", -1) if data is None else struct.pack(">i", len(data)) + data
    return struct.pack(">iq", kind, zxid) + body + struct.pack(">i", -1)


def learner_info(server: int, epoch: int = 0, kind: int = FOLLOWER_INFO, version: int = 0) -> bytes:
    """The first packet of a learner."""
    return packet(kind, epoch << 32, struct.pack(">qiq", server, 0x10000, version))


def initial_message(server: int, address: str) -> bytes:
    """The first bytes on an election port."""
    text = address.encode()
    return struct.pack(">qqi", -65536, server, len(text)) + text


def notification(state: int, leader: int, zxid: int = 0, round_: int = 1, epoch: int = 0, config: bytes = b"") -> bytes:
    body = struct.pack(">iqqqqii", state, leader, zxid, round_, epoch, 2, len(config)) + config
    return struct.pack(">i", len(body)) + body
