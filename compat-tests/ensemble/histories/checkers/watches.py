"""Watch events are complete and ordered.

On one connection each change is reported once, in order, after it happened and before any response that reflects it.
"""

from collections.abc import Sequence

from ensemble.histories.history import Record, Statistics, select
from harness.session import Violation
from harness.types import Json


def check(history: list[Record]) -> Statistics:
    changes = sorted(
        (record["zxid"], record["kind"], record["path"])
        for record in select(history, "change")
        if record["t1"] is not None and record["zxid"]
    )
    events_seen = sum(check_span(record, changes) for record in select(history, "span"))
    for record in select(history, "watched"):
        if record["version"] < record["armed"]:
            raise Violation(f"the version decreased: {record}")
        if record["version"] > record["armed"] and not record["events"]:
            raise Violation(f"a read has overtaken the event: {record}")
        if record["events"] and record["version"] == record["armed"]:
            raise Violation(f"an event without a visible change: {record}")
    return {"events": events_seen, "one-time events": sum(bool(r["events"]) for r in select(history, "watched"))}


def check_span(record: Record, changes: Sequence[tuple[int, int, str]]) -> int:
    stream = record["stream"]
    if len(stream) < 2:
        return 0
    shown, seen = 0, {}
    for at, entry in enumerate(stream):
        if entry[0] == "reply":
            if entry[1] < shown:
                raise Violation(f"a response at {entry[1]:#x} after one at {shown:#x}: {excerpt(stream, at)}")
            shown = entry[1]
            continue
        _, kind, path, zxid = entry
        if (kind, path) in seen:
            raise Violation(f"event {kind} of {path} is duplicated: {excerpt(stream, at)}")
        seen[kind, path] = at
        if zxid > 0:  # Servers before 3.9 send -1.
            if zxid <= shown:
                raise Violation(
                    f"event {kind} of {path} at {zxid:#x} after a response at {shown:#x}: {excerpt(stream, at)}"
                )
            # A later response with a lower zxid means that the event was early.
            behind = [other[1] for other in stream[at:] if other[0] == "reply" and other[1] < zxid]
            if behind:
                raise Violation(f"event {kind} of {path} at {zxid:#x} before a response at {behind[0]:#x}")
    begin, end = stream[0][1], stream[-1][1]
    last, count = -1, 0
    for zxid, kind, path in changes:
        if not begin < zxid <= end:
            continue
        at = seen.get((kind, path))
        if at is None:
            raise Violation(
                f"no event {kind} of {path} at {zxid:#x}, on a connection from {begin:#x} to {end:#x}: "
                f"{record['client']}, session {record['session']:#x}"
            )
        if at < last:
            raise Violation(f"event {kind} of {path} comes before that of an earlier change: {excerpt(stream, at)}")
        if stream[at][3] not in (-1, zxid):
            raise Violation(f"event {kind} of {path} has zxid {stream[at][3]:#x}, expected {zxid:#x}")
        before = max((entry[1] for entry in stream[:at] if entry[0] == "reply"), default=0)
        after = next((entry[1] for entry in stream[at:] if entry[0] == "reply"), None)
        if before >= zxid or (after is not None and after < zxid):
            raise Violation(f"event {kind} of {path} at {zxid:#x} between responses at {before:#x} and {after:#x}")
        last, count = at, count + 1
    return count


def excerpt(stream: list[Json], at: int) -> list[Json]:
    return stream[max(0, at - 5) : at + 5]
