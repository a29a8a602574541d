"""Messages of the quorum and election protocols."""

import struct

FOLLOWER_INFO, OBSERVER_INFO, ACK_EPOCH, ACK, PING, REQUEST, REVALIDATE, SYNC = 11, 16, 18, 3, 5, 1, 6, 7
LEADER_INFO = 17
LOOKING, FOLLOWING, LEADING, OBSERVING = range(4)


def packet(kind, zxid=0, data=None):
    """A QuorumPacket. The quorum port uses no length prefix."""
    body = struct.pack(">i", -1) if data is None else struct.pack(">i", len(data)) + data
    return struct.pack(">iq", kind, zxid) + body + struct.pack(">i", -1)


def learner_info(server, epoch=0, kind=FOLLOWER_INFO, version=0):
    """The first packet of a learner."""
    return packet(kind, epoch << 32, struct.pack(">qiq", server, 0x10000, version))


def initial_message(server, address):
    """The first bytes on an election port."""
    text = address.encode()
    return struct.pack(">qqi", -65536, server, len(text)) + text


def notification(state, leader, zxid=0, round_=1, epoch=0, config=b""):
    body = struct.pack(">iqqqqii", state, leader, zxid, round_, epoch, 2, len(config)) + config
    return struct.pack(">i", len(body)) + body
