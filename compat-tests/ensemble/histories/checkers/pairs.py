"""A multi is atomic.

Two znodes are only written together. A client that reads the first and then the second must find the second at least
as new, and must find equal data at equal versions.
"""

from ensemble.histories.history import Record, Statistics, select
from harness.session import Violation


def check(history: list[Record]) -> Statistics:
    for record in select(history, "pair"):
        (a, a_zxid, a_version), (b, b_zxid, b_version) = record["a"], record["b"]
        if b_zxid < a_zxid or b_version < a_version:
            raise Violation(f"a partially applied multi: {record}")
        # At version 0 the zxids differ, because the znodes were created separately.
        if a_version and ((a_zxid == b_zxid) != (a_version == b_version) or (a_version == b_version and a != b)):
            raise Violation(f"the pair is inconsistent: {record}")
    # Each acknowledged multi is one transaction. The final state is from the last one, or from one without a response.
    both = select(history, "both")
    zxids = [record["zxid"] for record in both if record["t1"] is not None]
    if len(set(zxids)) != len(zxids):
        raise Violation("two multis have the same zxid")
    for end in select(history, "end of pairs"):
        (a, a_zxid, a_version), (b, b_zxid, b_version) = end["a"], end["b"]
        if a_version + b_version and (a, a_zxid, a_version) != (b, b_zxid, b_version):
            raise Violation(f"the pair differs at the end: {end}")
        if not len(zxids) <= a_version <= len(both):
            raise Violation(f"{len(zxids)} multis were acknowledged, {len(both)} were sent, the version is {a_version}")
        if zxids and a_zxid < max(zxids):
            raise Violation(f"the last acknowledged multi was at {max(zxids):#x}, the pair is at {a_zxid:#x}")
    return {"multis": len(zxids), "pairs read": len(select(history, "pair"))}
