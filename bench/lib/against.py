"""Two builds of Ferrokeeper, row by row: what a change gains or costs."""

from statistics import median

from rows import FERRO

BEFORE = "before"
FIGURES = {"per_second": "a second", "cpu_us_per_op": "us of CPU each"}


def table(rows, results):
    """The change is the median over the rounds, each compared with its neighbour in time; then the lowest and the highest."""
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
            digits = 0 if figure == "per_second" else 2
            cells += [f"{median(before):,.{digits}f}, {median(now):,.{digits}f}",
                      f"{median(changes):+.1%} ({min(changes):+.0%} to {max(changes):+.0%})"]
        lines.append("| " + " | ".join(cells) + " |")
    return "\n".join(lines)
