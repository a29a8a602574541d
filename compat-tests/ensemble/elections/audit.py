"""Judges what writers and latches have recorded. Only order and counts matter, never the time."""

import collections
import dataclasses
import itertools
from collections.abc import Iterable, Sequence

from harness.ensemble import Member


@dataclasses.dataclass
class Writes:
    """The record of a writer, which creates the sequential znodes "0-", "1-" and so on below `path`."""

    path: str
    sent: int = 0
    acknowledged: int = 0
    failed: list[int] = dataclasses.field(default_factory=list)
    # The failed writes that the writer did not find after a sync, and how often the writer has looked.
    absent: list[int] = dataclasses.field(default_factory=list)
    recoveries: int = 0
    disconnects: int = 0
    has_expired: bool = False
    # Watch events for the znodes of all writers.
    events: int = 0
    longest_pause_ms: int = 0
    longest_request_ms: int = 0


def applied(member: Member, path: str) -> list[int]:
    """The numbers of a writer's znodes, in the order of their transactions."""
    session = member.session()
    session.sync()
    pairs = [name.split("-") for name in session.children(path)]
    session.close()
    return [int(number) for number, _ in sorted(pairs, key=lambda pair: pair[1])]


def write_violations(writes: Writes, numbers: Sequence[int]) -> dict[str, list[int]]:
    """{kind of violation: numbers of the writes}. `numbers` come from `applied`, after the writer has stopped."""
    found = {
        "duplicated": [number for number, count in collections.Counter(numbers).items() if count > 1],
        "reordered": [later for earlier, later in itertools.pairwise(numbers) if later < earlier],
        "lost": sorted(set(range(writes.sent)) - set(writes.failed) - set(numbers)),
        "applied after seen absent": sorted(set(writes.absent) & set(numbers)),
    }
    return {kind: which for kind, which in found.items() if which}


def holders(leadership: Iterable[tuple[str, str, bool]], path: str) -> list[frozenset[str]]:
    """Who holds a latch, after each of the changes (path, name, is_leader)."""
    current, history = frozenset(), []
    for latch, name, is_leader in leadership:
        if latch == path:
            current = current | {name} if is_leader else current - {name}
            history.append(current)
    return history
