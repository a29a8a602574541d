"""Two builds of Ferrokeeper, row by row: what a change gains or costs."""

from math import comb
from statistics import median

from rows import FERRO

BEFORE = "before"
FIGURES = {"per_second": "a second", "cpu_us_per_op": "us of CPU each"}


def interval(values):
    """Where the true median lies, 95 times in 100. With fewer than 6 values it is less sure: the lowest and the highest."""
    ordered, count = sorted(values), len(values)
    left_out = 0
    while 40 * sum(comb(count, below) for below in range(left_out + 2)) <= 2 ** count:
        left_out += 1
    return ordered[left_out], ordered[-1 - left_out]


def table(rows, results):
    """The change is the median over the rounds, each compared with its neighbour in time; then its interval."""
    lines = ["| row | " + " | ".join(f"{label}: before, now | change" for label in FIGURES.values()) + " |",
             "|---" + "|---:" * 2 * len(FIGURES) + "|"]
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
            cells += [f"{median(before):,.{digits}f}, {median(now):,.{digits}f}",
                      f"{median(changes):+.1%} ({low:+.1%} to {high:+.1%})"]
        lines.append("| " + " | ".join(cells) + " |")
    return "\n".join(lines)
