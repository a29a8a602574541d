"""Counts the packets between a leader and a follower, and can plant a change of a packet in the new version."""

import struct
from collections import Counter
from collections.abc import Callable, Iterator
from enum import IntEnum

from harness.ensemble import Member
from harness.project import FERROKEEPER
from harness.relay import Relay

SNAPSHOT_END = b"BenWasHere"
DATA_OFFSET = 16  # after the kind, the zxid and the length

# Takes a packet, and returns it in another encoding.
type Change = Callable[[bytes], bytes]


class Kind(IntEnum):
    PING = 5
    DIFF = 13
    SNAP = 15
    TREECHECK = 1000
    HANDOVER = 1001
    EARLYCOMMIT = 1002
    LEASE = 1010
    SESSIONS = 1011


class QuorumTap:
    """Reads the relay from a follower to a leader.

    `change(packet)` stands for another encoding in the new version, and must be its own inverse. The change applies to
    whatever a new member sends or receives, so two new members understand each other.
    """

    def __init__(self, relay: Relay, leader: Member, follower: Member, change: Change | None) -> None:
        self.leader, self.follower, self.change = leader, follower, change
        self.changed_on_wire = self.changed_on_arrival = 0
        self.reset()
        relay.tap = self._tap

    def reset(self) -> None:
        self.sent = {self.leader: Counter[int](), self.follower: Counter[int]()}  # by kind

    def _tap(self, chunks: Iterator[bytes], is_request: bool) -> Iterator[bytes]:
        sender, receiver = (self.follower, self.leader) if is_request else (self.leader, self.follower)
        for packet in packets(chunks):
            on_wire = self._translate(sender, packet)
            arrived = self._translate(receiver, on_wire)
            self.changed_on_wire += on_wire != packet
            self.changed_on_arrival += arrived != packet
            # As the server wrote it, so that only the other server's reaction can reveal a planted change.
            self.sent[sender][kind_of(packet)] += 1
            yield arrived

    def _translate(self, member: Member, packet: bytes) -> bytes:
        return self.change(packet) if self.change and member.binary == FERROKEEPER else packet


def kind_of(packet: bytes) -> int:
    return int.from_bytes(packet[:4])


def packets(chunks: Iterator[bytes]) -> Iterator[bytes]:
    buffer = b""
    for chunk in chunks:
        buffer += chunk
        while length := packet_length(buffer):
            yield buffer[:length]
            buffer = buffer[length:]


def packet_length(buffer: bytes) -> int | None:
    """The length of the first packet, or None if it is incomplete. A SNAP includes its snapshot."""
    count_at = lambda offset: max(0, *struct.unpack_from(">i", buffer, offset))
    try:
        end = DATA_OFFSET + count_at(DATA_OFFSET - 4) + 4
        for _ in range(2 * count_at(end - 4)):  # the scheme and the id of each identity
            end += 4 + count_at(end)
        if kind_of(buffer) == Kind.SNAP:
            end = buffer.index(SNAPSHOT_END, end) + len(SNAPSHOT_END)
    except struct.error, ValueError:
        return None
    return end if end <= len(buffer) else None
