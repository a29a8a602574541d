"""The shortest soak passes, and fails with a planted defect."""

import json
from statistics import mean
from xml.etree import ElementTree

import pytest

from ensemble.endurance import drift, faults, heaps, measures, members
from ensemble.endurance.soak import Soak
from harness.preload import preload_library
from harness.project import FERROKEEPER, TESTS
from harness.waiting import eventually

pytestmark = [pytest.mark.release, pytest.mark.openssl, pytest.mark.timeout(2400)]


def shortest_soak(sandbox, binary):
    """Returns the exit status and the result."""
    done = sandbox.run([TESTS / "soak", 0, sandbox.path], env={"FERROKEEPER": binary}, check=False)
    print(done.stdout, done.stderr)
    return done.returncode, json.loads((sandbox.path / "soak.json").read_text())


def test_allocated_memory_counts_both_heaps(sandbox):
    """Fails if a new version of an allocator has another layout."""
    server = sandbox.server(kind="ferrokeeper", env={"LD_PRELOAD": str(preload_library("leak"))})
    session, paths = server.session(), [f"/{number}" for number in range(2000)]
    before = heaps.of(server.process.pid).allocated_bytes

    def wait_growth(mib):
        growth = lambda: (heaps.of(server.process.pid).allocated_bytes - before) / measures.MIB
        eventually(lambda: f"{mib} MiB more, not {growth():.1f}", lambda: mib - 1 < growth() < mib + 2, interval=0.2)

    # Each takes a block of 8 KiB from mimalloc.
    for path in paths:
        session.create(path, bytes(8000))
    wait_growth(len(paths) / 128)

    # The remaining znodes keep the pages resident.
    for path in paths:
        if not path.endswith("0"):
            session.delete(path)
    wait_growth(len(paths) / 1280)

    # Each leaks 32 KiB of glibc.
    for _ in range(320):
        server.four_letter("ruok")
    wait_growth(len(paths) / 1280 + 10)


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
    others = [failure for failure in result["failures"] if not failure.startswith("drift in the memory")]
    assert others == [f"drift in the allocated memory of member {sid}" for sid in members.NEVER_RESTARTED]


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
