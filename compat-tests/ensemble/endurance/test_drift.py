"""The soak's verdict, on synthetic series, and the schedule that makes its windows comparable."""

import random
from itertools import islice, product

import pytest

from ensemble.endurance.drift import MEASURES, SAMPLES_MIN, judge
from ensemble.endurance.loads import LOADS
from ensemble.endurance.soak import FAULTS, schedule

ROUNDS = range(180)
STEADY = {
    "flat": [20 for _ in ROUNDS],
    "buffers that fill in the warm-up": [min(n, 30) for n in ROUNDS],
    "sawtooth": [20 + 10 * (n % 5) for n in ROUNDS],
    "spike at the end": [20] * 175 + [500] * 5,
    "falling": [200 - n for n in ROUNDS],
}
DRIFTING = {
    "slow leak": [20 + n / 20 for n in ROUNDS],
    "leak below a sawtooth": [20 + 10 * (n % 5) + n / 20 for n in ROUNDS],
    "leak after a peak in the warm-up": [500 if n < 30 else n for n in ROUNDS],
    "late step": [20] * 160 + [30] * 20,
    "step with a dip at the end": [20] * 90 + [30] * 89 + [20],
    "shortest soak": [20 + 3 * n for n in range(SAMPLES_MIN)],
}


@pytest.mark.parametrize("shape", STEADY | DRIFTING)
def test_only_lasting_growth_is_drift(shape):
    for name, measure in MEASURES.items():
        # The shapes are for a tolerance of 4.
        series = [value * measure.tolerance / 4 for value in (STEADY | DRIFTING)[shape]]
        assert judge(name, series).drifts == (shape in DRIFTING), name


def test_too_few_samples_get_no_verdict():
    with pytest.raises(AssertionError, match="too few"):
        judge("memory", [20] * (SAMPLES_MIN - 1))


def test_each_fault_meets_each_load_once_in_any_period():
    pairs = set(product(FAULTS, LOADS))
    steps = list(islice(schedule(random.Random(1)), 10 * len(pairs)))
    for start in range(0, len(steps) - len(pairs), len(FAULTS)):
        assert set(steps[start : start + len(pairs)]) == pairs
