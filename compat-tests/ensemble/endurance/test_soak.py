"""The shortest soak passes, and fails with a planted defect."""

import json
from statistics import mean
from xml.etree import ElementTree

import pytest

from ensemble.endurance import drift, faults, measures, members
from ensemble.endurance.soak import Soak
from harness.preload import preload_library
from harness.project import FERROKEEPER, TESTS

pytestmark = [pytest.mark.release, pytest.mark.openssl, pytest.mark.timeout(2400)]


def shortest_soak(sandbox, binary):
    """Returns the exit status and the result."""
    done = sandbox.run([TESTS / "soak", 0, sandbox.path], env={"FERROKEEPER": binary}, check=False)
    print(done.stdout, done.stderr)
    return done.returncode, json.loads((sandbox.path / "soak.json").read_text())


@pytest.mark.slow
def test_short_soak_passes(sandbox):
    status, result = shortest_soak(sandbox, FERROKEEPER)
    assert (status, result["verdict"], result["failures"]) == (0, "passed", [])
    assert result["operations_checked"] > 0
    assert result["measures"].keys() == drift.MEASURES.keys()
    assert ElementTree.parse(sandbox.path / "soak.svg").findall("{*}polyline")


@pytest.mark.slow
def test_planted_leak_fails_a_short_soak(sandbox):
    leaking = sandbox.path / "leaking"
    leaking.write_text(f'#!/bin/sh\nLD_PRELOAD="$LD_PRELOAD {preload_library("leak")}" exec "{FERROKEEPER}" "$@"\n')
    leaking.chmod(0o755)
    status, result = shortest_soak(sandbox, leaking)
    assert (status, result["verdict"]) == (1, "failed")
    assert result["failures"] == ["drift in the memory of member 1", "drift in the memory of member 2"]


@pytest.mark.slow
def test_memory_levels_off_under_repeated_freezes(sandbox):
    """The soak spreads these steps out. The first ones add 5 to 10 MiB each, which the later ones must reuse."""
    freezes, growth_per_freeze_mib = 40, 0.5
    soak = Soak()
    soak.start(sandbox)

    def memory_after_freezes():
        soak.run_steps(sandbox, [(faults.freeze, "large values")] * freezes)
        soak.rest()
        return mean(measures.resources(member)["memory"] for member in soak.ensemble)

    early, late = memory_after_freezes(), memory_after_freezes()
    print(f"{early:.1f} MiB early, {late:.1f} MiB late")
    assert late - early < freezes * growth_per_freeze_mib


def test_slower_writes_are_latency_drift(sandbox):
    authority = members.BackdatingAuthority(sandbox)
    ensemble, control = (members.start(sandbox, authority) for _ in range(2))
    early = measures.latencies(ensemble, control)[1]
    for member in ensemble:
        member.set_disk_faults(slow_ms=20 + round(3 * early["latency_ms"]))
    late = measures.latencies(ensemble, control)[1]
    assert drift.judge("latency", [early["latency"]] * 6 + [late["latency"]] * 3).drifts
