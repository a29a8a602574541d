"""Two builds of Ferrokeeper, row by row: what a change gains or costs."""

import contextlib
import signal
import time
from itertools import cycle
from math import comb
from statistics import median

from load import RUN_SECONDS_MAX, finish, start_zkload
from programs import BEFORE
from rows import FERRO
from servers import Failed

FIGURES = {"per_second": "a second", "cpu_us_per_op": "us of CPU each"}
# A shared machine changes its speed within a tenth of a second, by more than most changes of the code gain or cost.
TURN_SECONDS = 0.02


def measure(comparison, row):
    """Both builds run each round together, in turns. The latencies mean nothing, because they include the pauses."""
    options, measured = comparison.options, {BEFORE: [], FERRO: []}
    comparison.prepare(row)
    for number in range(options.rounds):
        # Neither build always begins.
        kinds = [FERRO, BEFORE] if number % 2 else [BEFORE, FERRO]
        clusters = [comparison.long_running(kind, row.members) for kind in kinds]
        with contextlib.ExitStack() as stack:
            start = lambda cluster: start_zkload(
                comparison.programs, cluster, row.args, options.warmup, options.seconds
            )
            loads = [stack.enter_context(start(cluster)) for cluster in clusters]
            take_turns(list(zip(clusters, loads)))
            for kind, result in zip(kinds, map(finish, loads)):
                measured[kind].append(result | {"per_second": result["per_second"] * len(kinds)})
        # Two processes of one build differ by some percent for as long as they run.
        comparison.end_running()
    return measured


def take_turns(sides):
    """Ends when all loads have. One that is done keeps its turns, or the other one would get more time."""

    def send(side, what):
        cluster, load = side
        cluster.send(what)
        load.send_signal(what)

    for side in sides:
        send(side, signal.SIGSTOP)
    deadline = time.monotonic() + RUN_SECONDS_MAX
    for side in cycle(sides):
        if all(load.poll() is not None for _, load in sides):
            return
        if time.monotonic() > deadline:
            raise Failed(f"the load generators did not end within {RUN_SECONDS_MAX} s")
        send(side, signal.SIGCONT)
        time.sleep(TURN_SECONDS)
        send(side, signal.SIGSTOP)


def interval(values):
    """The 95 % confidence interval of the median. With fewer than 6 values, the lowest and the highest."""
    ordered, count = sorted(values), len(values)
    left_out = 0
    while 40 * sum(comb(count, below) for below in range(left_out + 2)) <= 2**count:
        left_out += 1
    return ordered[left_out], ordered[-1 - left_out]


def table(results):
    """The change is the median over the rounds; then its interval."""
    lines = [
        "| row | " + " | ".join(f"{label}: before, now | change" for label in FIGURES.values()) + " |",
        "|---" + "|---:" * 2 * len(FIGURES) + "|",
    ]
    for name, rounds in results.items():
        cells = [name]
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
