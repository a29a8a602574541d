"""Writes, and reads after a sync, are linearizable for each key.

This is the search of Wing and Gong, with Lowe's memoization. An operation without a response may take effect at any
time after its request, or never. Zxids only guide the order of the search.
"""

from collections import defaultdict

from ensemble.histories.history import Epochs, Record, Statistics, select
from harness.session import Violation

STEPS_MAX = 200_000
NEVER = float("inf")
# The value and the version of a key.
type State = tuple[str, int]
INITIAL_STATE: State = ("", 0)


def check(history: list[Record]) -> Statistics:
    epochs, keys = Epochs(history), defaultdict(list)
    for record in select(history, "set", "read"):
        if record["op"] == "set" or epochs.is_current(record):
            keys[record["key"]].append(record)
    undecided = 0
    for key, operations in keys.items():
        verdict = is_linearizable(operations)
        undecided += verdict is None
        if verdict is False:
            operations.sort(key=lambda record: record["t0"])
            raise Violation(f"{key} is not linearizable:\n  " + "\n  ".join(map(str, operations)))
    return {"keys": len(keys), "undecided": undecided, "stale reads excluded": epochs.stale}


def apply(state: State, record: Record) -> tuple[State, bool]:
    """Returns the next (value, version), and whether the recorded response is consistent with it."""
    value, version = state
    if record["op"] == "read":
        return state, (record["value"], record["version"]) == state
    if record["expected"] not in (-1, version):
        return state, record["t1"] is None or record["refused"]
    done = record["value"], version + 1
    return done, record["t1"] is None or (not record["refused"] and record["version"] == version + 1)


def is_linearizable(operations: list[Record]) -> bool | None:
    """Returns None if the search exceeds STEPS_MAX."""
    seen_values = {record["value"] for record in operations if record["op"] == "read"}
    end = lambda record: NEVER if record["t1"] is None else record["t1"]
    # Unconditional writes without a response, whose value no read returned, are interchangeable. The search uses them
    # in the order of their requests.
    blind = sorted(
        (
            record
            for record in operations
            if record["t1"] is None and record["expected"] == -1 and record["value"] not in seen_values
        ),
        key=lambda record: record["t0"],
    )
    rest = [record for record in operations if not any(record is other for other in blind)]
    rest.sort(key=lambda record: (record["t1"] is None, record.get("zxid") or 0, record["t0"]))
    wanted = sum(record["t1"] is not None for record in rest)
    # A frame: the bit set of linearized operations, the number of blind writes used, the state, the next candidate,
    # and the number of acknowledged operations that remain.
    stack: list[tuple[int, int, State, int, int]] = [(0, 0, INITIAL_STATE, 0, wanted)]
    seen, steps = set(), 0
    while stack:
        done, used, state, next_, left = stack[-1]
        if left == 0:
            return True
        steps += 1
        if steps > STEPS_MAX:
            return None
        horizon = min((end(record) for at, record in enumerate(rest) if not done >> at & 1), default=NEVER)
        step = None
        while next_ <= len(rest):
            at, next_ = next_, next_ + 1
            if at == len(rest):
                if used == len(blind) or blind[used]["t0"] > horizon:
                    continue
                candidate = done, used + 1, (blind[used]["value"], state[1] + 1), 0, left
            else:
                record = rest[at]
                if done >> at & 1 or record["t0"] > horizon:
                    continue
                after, fits = apply(state, record)
                if not fits or (record["t1"] is None and after == state):
                    continue
                candidate = done | 1 << at, used, after, 0, left - (record["t1"] is not None)
            if candidate[:3] not in seen:
                seen.add(candidate[:3])
                step = candidate
                break
        stack[-1] = done, used, state, next_, left
        if step:
            stack.append(step)
        else:
            stack.pop()
    return False
