"""Each session reads its own writes, and never sees a version or a zxid decrease."""

from ensemble.histories.history import Record, Statistics, answered, by_session, select
from harness.session import Violation


def check(history: list[Record]) -> Statistics:
    count = 0
    for session, records in by_session(answered(select(history, "set", "read", "get"))).items():
        zxid, versions = 0, {}
        for record in sorted(records, key=lambda record: record["t0"]):
            if record["zxid"] < zxid:
                raise Violation(f"session {session:#x} has seen zxid {zxid:#x}, then {record}")
            zxid = record["zxid"]
            if record["version"] is not None:
                if record["version"] < versions.get(record["key"], 0):
                    raise Violation(f"session {session:#x} has seen version {versions[record['key']]}, then {record}")
                versions[record["key"]] = record["version"]
            count += 1
    return {"responses": count}
