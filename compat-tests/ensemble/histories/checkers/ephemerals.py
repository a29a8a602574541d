"""An ephemeral znode exists exactly as long as its session.

Unless it is closed, a session lives for at least its timeout after the last request that got a response.
"""

from ensemble.histories.history import Epochs, Record, Statistics, answered, by_session, select
from harness.session import Violation


def check(history: list[Record]) -> Statistics:
    sessions, epochs = by_session(history), Epochs(history)
    lists = [record for record in select(history, "list") if epochs.is_current(record)]
    lost = select(history, "lost")
    for record in lost:
        if record["t0"] is not None and record["t1"] < record["t0"] + record["timeout"]:
            raise Violation(f"a session expired {record['t1'] - record['t0']:.2f} s after its last request: {record}")
    ephemerals = answered(select(history, "ephemeral"))
    for record in ephemerals:
        own = sessions[record["session"]]
        closing = [other for other in own if other["op"] == "close"]
        closed_from = min((other["t0"] for other in closing), default=float("inf"))
        closed_at = min((other["t1"] for other in answered(closing)), default=float("inf"))
        # The session lived until its last request, and for its timeout after that.
        heard = max(other["t0"] for other in own if other["t0"] is not None and other["op"] != "close")
        alive_until = min(closed_from, heard + record["timeout"])
        name = record["path"].rsplit("/", 1)[1]
        for seen in lists:
            if seen["t0"] > closed_at and name in seen["names"]:
                raise Violation(
                    f"{record['path']} exists after its session was closed at {closed_at}: {without_names(seen)}"
                )
            if record["t1"] < seen["t0"] and seen["t1"] < alive_until and name not in seen["names"]:
                raise Violation(
                    f"{record['path']} is missing, but its session {record['session']:#x} lives at least until "
                    f"{alive_until}: {without_names(seen)}"
                )
    for end in select(history, "end of ephemerals"):
        for path, owner in end["znodes"]:
            if owner not in end["alive"]:
                raise Violation(f"{path} outlived session {owner:#x}")
        owners = dict(end["znodes"])
        for record in ephemerals:
            if record["session"] in end["alive"] and owners.get(record["path"]) != record["session"]:
                raise Violation(f"{record['path']} of the live session {record['session']:#x} is gone at the end")
    return {"ephemerals": len(ephemerals), "lists": len(lists), "sessions expired": len(lost)}


def without_names(record: Record) -> Record:
    return {key: value for key, value in record.items() if key != "names"}
