"""Two builds of Ferrokeeper, row by row: what a change gains or costs."""

import os
import signal
import time
from itertools import cycle
from math import comb
from statistics import median

from rows import FERRO
from servers import Failed

BEFORE = "before"
FIGURES = {"per_second": "a second", "cpu_us_per_op": "us of CPU each"}
# A shared machine changes its speed within a tenth of a second, by more than most changes of the code gain or cost.
TURN_SECONDS = 0.02
ROUND_SECONDS_MAX = 900


def in_turns(load, servers, args):
    """One round for both builds at once: each runs with its load for a moment, while the other one is paused with its.
    Returns their figures. Their latencies mean nothing, because they include the pauses."""
    loads = []
    try:
        for server in servers:
            server.resume()
        os.sync()
        loads += (load.start(server, args) for server in servers)
        take_turns(list(zip(servers, loads)))
        results = [load.finish(process, ROUND_SECONDS_MAX) for process in loads]
    finally:
        for process in loads:
            process.kill()
            process.wait()
        for server in servers:
            if server.alive():
                server.pause()
    return [result | {"per_second": result["per_second"] * len(servers)} for result in results]


def take_turns(sides):
    """Ends when all loads have. One that is done keeps its turns, or the other one would get more time."""

    def send(side, what):
        server, load = side
        for pid in server.pids().split(","):
            os.kill(int(pid), what)
        load.send_signal(what)

    for side in sides:
        send(side, signal.SIGSTOP)
    deadline = time.monotonic() + ROUND_SECONDS_MAX
    for side in cycle(sides):
        if all(load.poll() is not None for _, load in sides):
            return
        if time.monotonic() > deadline:
            raise Failed(f"the load generators did not end within {ROUND_SECONDS_MAX} s")
        send(side, signal.SIGCONT)
        time.sleep(TURN_SECONDS)
        send(side, signal.SIGSTOP)


def interval(values):
    """Where the true median lies, 95 times in 100. With fewer than 6 values it is less sure: the lowest and the highest."""
    ordered, count = sorted(values), len(values)
    left_out = 0
    while 40 * sum(comb(count, below) for below in range(left_out + 2)) <= 2**count:
        left_out += 1
    return ordered[left_out], ordered[-1 - left_out]


def table(rows, results):
    """The change is the median over the rounds; then its interval."""
    lines = [
        "| row | " + " | ".join(f"{label}: before, now | change" for label in FIGURES.values()) + " |",
        "|---" + "|---:" * 2 * len(FIGURES) + "|",
    ]
    for row in rows:
        rounds = results["rows"][row.name]
        if "failed" in rounds:
            continue
        cells = [row.name]
        for figure in FIGURES:
            before, now = ([result[figure] for result in rounds[kind]] for kind in (BEFORE, FERRO))
            changes = [new / old - 1 for old, new in zip(before, now)]
            low, high = interval(changes)
            digits = 0 if figure == "per_second" else 2
            cells += [
                f"{median(before):,.{digits}f}, {median(now):,.{digits}f}",
                f"{median(changes):+.1%} ({low:+.1%} to {high:+.1%})",
            ]
        lines.append("| " + " | ".join(cells) + " |")
    return "\n".join(lines)
