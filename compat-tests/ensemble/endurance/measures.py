"""Measures what a member at rest holds, and how fast it responds."""

import contextlib
import os
import random
import statistics
import time
from pathlib import Path

from ensemble.endurance import heaps
from ensemble.endurance.faults import WRITE
from ensemble.endurance.members import send_all
from harness.ensemble import Ensemble, Member
from harness.wire import GET, text

MIB = 1 << 20
# These files take days to reach the size at which they rotate, so only their bytes beyond that size count.
ROTATED_MIB = {"clients*": 12, "events-*": 1, "LOG*": 1, "MANIFEST-*": 4}
PROBES = 200


def resources(member: Member) -> dict[str, float]:
    process = Path(f"/proc/{member.pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    assert status["THP_enabled"].strip() == "0", f"{member} may use huge pages"
    # Without the pages of files, which the kernel evicts as it likes.
    memory_kib = sum(int(status[key].split()[0]) for key in ("RssAnon", "RssShmem", "VmSwap"))
    return {
        "allocated memory": round(heaps.of(member.pid).allocated_bytes / MIB, 2),
        "memory": round(memory_kib / 1024, 2),
        "descriptors": descriptors(process),
        "threads": int(status["Threads"]),
        "disk": round(disk_bytes(member.data) / MIB, 2),
    }


def descriptors(process: Path) -> int:
    """Counts the open descriptors, minus one for each RocksDB table file, since those accumulate until a compaction."""
    targets = []
    for link in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            targets.append(os.readlink(link))
    return len(targets) - len({target for target in targets if target.endswith(".sst")})


def disk_bytes(directory: Path) -> int:
    total = 0
    for path in directory.rglob("*"):
        exempt = sum(mib * MIB for pattern, mib in ROTATED_MIB.items() if path.match(pattern))
        with contextlib.suppress(FileNotFoundError):
            total += max(0, path.stat().st_blocks * 512 - exempt)
    return total


def latencies(ensemble: Ensemble, control: Ensemble) -> dict[int, dict[str, float]]:
    """Times a write with a read at each member, relative to a member with the same role in the ensemble `control`.

    The probes alternate in random order, so the machine's other load slows both ensembles alike. The 5th percentile
    leaves out the probes that waited for a core.
    """
    by_role = lambda members: [members.leader(), *members.followers()]
    pairs = list(zip(by_role(ensemble), by_role(control)))
    sessions = {member: member.session(60_000) for pair in pairs for member in pair}
    times_ms = {member: [] for member in sessions}
    for _ in range(PROBES):
        for member, session in random.sample(list(sessions.items()), len(sessions)):
            begun = time.monotonic()
            send_all(session, [WRITE, (GET, text("/") + b"\0")])
            times_ms[member].append((time.monotonic() - begun) * 1000)
    for session in sessions.values():
        session.close()
    p5 = lambda member: statistics.quantiles(times_ms[member], n=20)[0]
    return {
        member.sid: {"latency": round(p5(member) / p5(twin), 2), "latency_ms": round(p5(member), 2)}
        for member, twin in pairs
    }
