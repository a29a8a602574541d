"""Decides whether a series of samples drifts, by the medians of an early and a late window."""

from collections.abc import Sequence
from statistics import median
from typing import NamedTuple


class Measure(NamedTuple):
    unit: str
    tolerance: float  # The late median may exceed the early one by this much.


MEASURES = {
    # A leak shows here, whatever free space the allocators keep. With 16 threads, the metrics still add 1 MiB or more.
    "allocated memory": Measure("MiB", 3),
    # Also that free space, and the stacks. Both depend on which thread has happened to do which work.
    "memory": Measure("MiB", 12),
    "descriptors": Measure("count", 2),
    "threads": Measure("count", 1),
    "disk": Measure("MiB", 1),
    "latency": Measure("times that of a new ensemble", 0.5),
}
WARM_UP_MIN = WINDOW_MIN = 3
SAMPLES_MIN = WARM_UP_MIN + 2 * WINDOW_MIN
# A fault under large values raises the memory by 5 MiB or more for a round or two. A shorter window does not
# average that out, nor the noise of latency, and gets twice the tolerance.
STEADY_WINDOW_MIN = 4


class Drift(NamedTuple):
    early: float
    late: float
    allowed: float
    drifts: bool


def windows(count: int) -> tuple[slice, slice]:
    """The slices of the early and the late window. Each has a sixth of the samples, as has the warm-up before them."""
    assert count >= SAMPLES_MIN, f"{count} samples are too few for a verdict"
    warm_up, width = max(WARM_UP_MIN, count // 6), max(WINDOW_MIN, count // 6)
    return slice(warm_up, warm_up + width), slice(count - width, count)


def judge(measure: str, series: Sequence[float]) -> Drift:
    first, last = (series[window] for window in windows(len(series)))
    early, late = round(median(first), 2), round(median(last), 2)
    allowed = round(early + MEASURES[measure].tolerance * (1 if len(last) >= STEADY_WINDOW_MIN else 2), 2)
    return Drift(early, late, allowed, late > allowed)
