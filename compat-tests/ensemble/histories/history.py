"""The history of a workload, which the clients record and the checkers read.

A record is a dictionary with `client`, `session`, `op`, the monotonic times `t0` of the request and `t1` of the response
(None if there was none), and fields that depend on the operation. Each module in `checkers` checks one property: its
`check(records)` raises `Violation` or returns statistics.
"""

import json
import threading
from collections import defaultdict


class History:
    """All records of a workload, in memory and in a file."""

    def __init__(self, path):
        self.file, self.lock, self.records = open(path, "w"), threading.Lock(), []

    def add(self, **record):
        with self.lock:
            self.records.append(record)
            if not self.file.closed:  # After a failure the clients are still running.
                self.file.write(json.dumps(record) + "\n")
        return record

    def close(self):
        with self.lock:
            self.file.close()


def select(history, *ops):
    return [record for record in history if record["op"] in ops]


def answered(records):
    return [record for record in records if record["t1"] is not None]


class Epochs:
    """Detects reads from a deposed leader, which the checkers exclude and count.

    A Java leader that does not know yet that it was deposed responds to a sync from its own state.
    The read after that sync has an older epoch than a write that was already acknowledged.
    """

    def __init__(self, history):
        self.first = {}  # epoch: time of its first acknowledged write
        for record in answered(select(history, "set", "sequence", "change", "both", "fence")):
            if record.get("zxid"):
                epoch = record["zxid"] >> 32
                self.first[epoch] = min(self.first.get(epoch, record["t1"]), record["t1"])
        self.stale = 0

    def is_current(self, record):
        epoch = record["zxid"] >> 32
        current = not any(later > epoch and since < record["t0"] for later, since in self.first.items())
        self.stale += not current
        return current


def by_session(records):
    found = defaultdict(list)
    for record in records:
        found[record["session"]].append(record)
    return found
