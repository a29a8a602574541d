"""Shows how a leader has synchronised a learner, and pauses a learner while it receives a snapshot."""

import re
from pathlib import Path
from typing import Literal

from harness.ensemble import Member
from harness.server import Server
from harness.waiting import PATIENCE, eventually

JAVA_LOG = {
    "DIFF": "Getting a diff from the leader",
    "TRUNC": "Truncating log to get in sync",
    "SNAP": "Getting a snapshot from leader",
}
SNAPSHOT_QUEUED_BYTES = 256 << 10


def assert_synced_by(server: Server, *methods: Literal["DIFF", "TRUNC", "SNAP"]) -> None:
    if server.kind == "debian":  # has no log
        return
    pattern = "|".join(rf"\b{method}\b" if server.kind == "ferrokeeper" else JAVA_LOG[method] for method in methods)
    eventually(f"{pattern!r} in the log of {server}", lambda: re.search(pattern, server.log()))


def pause_during_snapshot(follower: Member, leader: Member) -> None:
    """Runs the follower in short slices, and leaves it paused once a snapshot is queued for it."""

    def caught() -> bool | None:
        follower.pause()
        if queued_bytes(leader.quorum_port) > SNAPSHOT_QUEUED_BYTES:
            return True
        follower.resume()
        follower.must_run()

    # On a busy machine the slices leave a starting JVM only a small part of the time.
    eventually(f"a snapshot for {follower}", caught, 3 * PATIENCE)


def queued_bytes(port: int) -> int:
    """The bytes sent from this port that are still in a send queue or a receive queue."""
    total = 0
    for table in "/proc/net/tcp", "/proc/net/tcp6":
        for line in Path(table).read_text().splitlines()[1:]:
            local, remote, _, queues = line.split()[1:5]
            unsent, unread = (int(queue, 16) for queue in queues.split(":"))
            total += unsent * local.endswith(f":{port:04X}") + unread * remote.endswith(f":{port:04X}")
    return total
