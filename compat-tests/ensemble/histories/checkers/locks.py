"""The lock is exclusive, both in real time and by its fencing token.

The token is the czxid of the holder's lock znode. Each holder writes its token, and tokens must rise with the zxids of
those writes.
"""

from ensemble.histories.history import Record, Statistics, answered, select
from harness.session import Violation


def check(history: list[Record]) -> Statistics:
    holds = sorted(select(history, "hold"), key=lambda record: record["t0"])
    for one, other in zip(holds, holds[1:]):
        if other["t0"] < one["t1"]:
            raise Violation(f"two clients hold the lock: {one}, {other}")
        if other["fence"] <= one["fence"]:
            raise Violation(f"the fencing token decreased: {one}, {other}")
    writes = answered(select(history, "fence"))
    for record in writes:
        if record["seen"] not in (None, record["fence"]):
            raise Violation(f"another client wrote while the lock was held: {record}")
    writes.sort(key=lambda record: record["zxid"])
    for one, other in zip(writes, writes[1:]):
        if other["fence"] < one["fence"]:
            raise Violation(f"an old holder wrote after a new one: {one}, {other}")
    return {"holds": len(holds)}
