"""The history of a workload, which the clients record and the checkers read.

A record is a dictionary with `client`, `session`, `op`, the monotonic times `t0` of the request and `t1` of the response
(None if there was none), and fields that depend on the operation. Each module in `checkers` checks one property: its
`check(records)` raises `Violation` or returns statistics.
"""

import json
import threading
from collections import defaultdict
from pathlib import Path

from harness.types import Json, JsonObject

# One line of history.jsonl.
type Record = JsonObject
# What a checker has counted, by name.
type Statistics = dict[str, int]


class History:
    """All records of a workload, in memory and in a file."""

    def __init__(self, path: Path) -> None:
        self.file, self.lock = open(path, "w"), threading.Lock()
        self.records: list[Record] = []

    def add(self, **record: Json) -> Record:
        with self.lock:
            self.records.append(record)
            if not self.file.closed:  # After a failure the clients are still running.
                self.file.write(json.dumps(record) + "\n")
        return record

    def close(self) -> None:
        with self.lock:
            self.file.close()


def select(history: list[Record], *ops: str) -> list[Record]:
    return [record for record in history if record["op"] in ops]


def answered(records: list[Record]) -> list[Record]:
    return [record for record in records if record["t1"] is not None]


class Epochs:
    """Detects reads from a deposed leader, which the checkers exclude and count.

    A Java leader that does not know yet that it was deposed responds to a sync from its own state.
    The read after that sync has an older epoch than a write that was already acknowledged.
    """

    def __init__(self, history: list[Record]) -> None:
        self.first: dict[int, float] = {}  # epoch: time of its first acknowledged write
        for record in answered(select(history, "set", "sequence", "change", "both", "fence")):
            if record.get("zxid"):
                epoch = record["zxid"] >> 32
                self.first[epoch] = min(self.first.get(epoch, record["t1"]), record["t1"])
        self.stale = 0

    def is_current(self, record: Record) -> bool:
        epoch = record["zxid"] >> 32
        current = not any(later > epoch and since < record["t0"] for later, since in self.first.items())
        self.stale += not current
        return current


def by_session(records: list[Record]) -> dict[int, list[Record]]:
    found = defaultdict(list)
    for record in records:
        found[record["session"]].append(record)
    return found
