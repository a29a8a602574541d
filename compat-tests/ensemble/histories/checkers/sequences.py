"""Sequence numbers are unique, and rise with zxids and with real time.

At the end every acknowledged create exists, a create without a response exists at most once, and nothing else exists.
"""

from collections import defaultdict

from ensemble.histories.history import Record, Statistics, answered, select
from harness.session import Violation


def check(history: list[Record]) -> Statistics:
    records = select(history, "sequence")
    acknowledged = sorted(answered(records), key=lambda record: record["path"])
    for one, other in zip(acknowledged, acknowledged[1:]):
        if one["path"] == other["path"]:
            raise Violation(f"duplicate sequence number: {one}, {other}")
        if one["zxid"] >= other["zxid"]:
            raise Violation(f"the greater number has the smaller zxid: {one}, {other}")
    # No create with a higher number completed before this one began.
    earliest = None
    for record in reversed(acknowledged):
        if earliest and earliest["t1"] < record["t0"]:
            raise Violation(f"{earliest} completed before {record} began")
        if earliest is None or record["t1"] < earliest["t1"]:
            earliest = record
    found = defaultdict(list)
    for end in select(history, "end of sequences"):
        previous = 0
        for path, data, czxid in sorted(end["znodes"]):
            if czxid <= previous:
                raise Violation(f"{path} was created at {czxid:#x}, its predecessor at {previous:#x}")
            previous = czxid
            found[data].append((path, czxid))
    if not select(history, "end of sequences"):
        raise Violation("the history has no final state")
    for record in records:
        znodes = found.pop(record["data"], [])
        if record["t1"] is not None and znodes != [(record["path"], record["zxid"])]:
            raise Violation(f"acknowledged: {record}, but the tree has {znodes}")
        if len(znodes) > 1:
            raise Violation(f"one create produced {znodes}: {record}")
    if found:
        raise Violation(f"no client created {dict(list(found.items())[:5])}")
    return {"acknowledged": len(acknowledged), "unanswered": len(records) - len(acknowledged)}
