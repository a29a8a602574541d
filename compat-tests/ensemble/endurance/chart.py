"""Draws a soak's result as SVG: a panel for each measure, over time."""

from bisect import bisect
from collections.abc import Iterable
from math import ceil, floor, log10

from ensemble.endurance.drift import MEASURES, windows
from ensemble.endurance.members import RESTARTED
from harness.types import JsonObject

COLOURS = {1: "#2f6f9f", 2: "#c9704c", 3: "#aaaaaa"}
WIDTH, HEIGHT, LEFT, TOP, GAP = 690, 80, 50, 60, 38


def draw(result: JsonObject) -> str:
    minutes = result["samples"]["minutes"]
    x = lambda minute: LEFT + WIDTH * minute / minutes[-1]
    width, height = LEFT + WIDTH + 30, TOP + len(MEASURES) * (HEIGHT + GAP)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-family="sans-serif">',
        f'<rect width="{width}" height="{height}" fill="#ffffff"/>',
        text(LEFT + WIDTH, 22, "shaded: the compared windows; dashed: the limit", "end"),
    ]
    for index, (sid, colour) in enumerate(COLOURS.items()):
        label = f"&#9679; member {sid}{', often killed' if sid == RESTARTED else ''}"
        parts.append(text(LEFT + 100 * index, 22, label, size=13, colour=colour))
    spans = [(x(minutes[window][0]), x(minutes[window][-1])) for window in windows(len(minutes))]
    for index, (name, measure) in enumerate(MEASURES.items()):
        top, series = TOP + index * (HEIGHT + GAP), result["samples"][name]
        limits = {sid: drift["allowed"] for sid, drift in result["measures"][name]["members"].items()}
        levels = ticks(max(*limits.values(), *map(max, series.values())), 4)
        y = lambda value: top + HEIGHT * (1 - value / levels[-1])
        parts.append(text(LEFT, top - 8, f"{name.capitalize()} ({measure.unit})", size=13))
        parts += (
            f'<path d="M{left:.1f} {top}H{right:.1f}v{HEIGHT}H{left:.1f}" fill="#f1f1f1"/>' for left, right in spans
        )
        for level in levels:
            parts.append(line([(LEFT, y(level)), (LEFT + WIDTH, y(level))], "#dddddd"))
            parts.append(text(LEFT - 6, y(level) + 4, f"{level:g}", "end"))
        parts += (line([(end, y(limit)) for end in spans[1]], COLOURS[sid], "4") for sid, limit in limits.items())
        parts += (line(zip(map(x, minutes), map(y, series[sid])), COLOURS[sid]) for sid in reversed(series))
    faults = [0, *result["samples"]["faults"]]
    for minute in ticks(minutes[-1], 8)[:-1]:
        parts.append(text(x(minute), height - GAP + 16, f"{minute:g} min", "middle"))
        parts.append(text(x(minute), height - GAP + 30, f"{faults[bisect(minutes, minute)]:,} faults", "middle"))
    return "\n".join([*parts, "</svg>\n"])


def ticks(highest: float, steps_max: int) -> list[float]:
    """Round numbers from 0 to at least `highest`."""
    power = 10 ** floor(log10(highest / steps_max))
    step = next(power * factor for factor in (1, 2, 5, 10) if power * factor * steps_max >= highest)
    return [step * index for index in range(ceil(highest / step) + 1)]


def text(x: float, y: float, words: str, anchor: str = "start", size: int = 11, colour: str = "#222222") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}" font-size="{size}" fill="{colour}">{words}</text>'


def line(path: Iterable[tuple[float, float]], colour: str, dashes: str = "none") -> str:
    points = " ".join(f"{x:.0f},{y:.1f}" for x, y in path)
    return f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="1.3" stroke-dasharray="{dashes}"/>'
