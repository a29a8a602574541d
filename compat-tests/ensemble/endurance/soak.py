"""The program behind `compat-tests/soak HOURS [DIRECTORY]`.

A round runs the checked clients through a series of faults, each beside another load. The round then empties the tree, purges
the files and lets the members rest, so that every sample is taken in the same state.
"""

import contextlib
import itertools
import json
import math
import random
import re
import shutil
import signal
import sys
import time
import traceback
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Protocol

from ensemble.endurance import chart, drift, faults, heaps, loads, measures, members
from ensemble.histories.checkers import linearizability
from ensemble.histories.history import select
from ensemble.workload import NEMESIS, Workload
from harness import trees
from harness.project import CACHE, SEED
from harness.sandbox import Sandbox
from harness.server import ferrokeeper
from harness.types import JsonObject, StrPath
from harness.waiting import PATIENCE, eventually
from harness.wire import DELETE, NO_NODE, text


class Fault(Protocol):
    """A function of faults.py."""

    __name__: str

    def __call__(self, ensemble: members.SoakEnsemble, random: random.Random, /) -> None: ...


# A fault, and the name of the load beside which it is injected.
type Step = tuple[Fault, str]

FAULTS = (
    faults.kill,
    faults.freeze,
    faults.stalled_disk,
    faults.new_certificates,
    faults.clock_step,
    faults.exhausted_counter,
)
# These take a fraction of a second, and close no connection, so they come before each of the other faults.
QUICK_FAULTS = (faults.hand_over, faults.short_freeze, faults.hand_over)
# A step is one load with the quick faults and one other fault.
STEPS_PER_ROUND = 4 * len(FAULTS)
STEPS_PER_SHORT_ROUND = 3
# These steps need the largest buffers, which should have their full size before the early window.
FIRST_ROUND = [(fault, "large values") for fault in (faults.freeze, faults.stalled_disk, faults.kill, faults.freeze)]
# Slow enough to share the machine with other tests.
PROFILE = NEMESIS._replace(pace_s=0.1, session_ms=40_000, expiry_s=PATIENCE)
# After 10 s without work, a server is at rest, and ends its spare threads.
REST_S = 15
# A checkpoint allocates a buffer of at least this size, which the server frees with its other spare memory.
CHECKPOINT_BUFFER_BYTES = 8 << 20
# A server runs one client thread for two cores, up to this number.
CLIENT_THREADS_MAX = 16


class Soak:
    def __init__(self) -> None:
        self.random = random.Random(SEED)
        self.steps = schedule(self.random)
        self.fault_counts = {fault.__name__: 0 for fault in (*FAULTS, *QUICK_FAULTS, faults.purge)}
        self.operations = 0
        self.client_threads: int | None = None
        self.minutes: list[float] = []  # at the end of each round
        self.faults_so_far: list[int] = []  # likewise
        # By measure and server id.
        self.samples: dict[str, dict[int, list[float]]] = defaultdict(lambda: defaultdict(list))
        self.begun = time.monotonic()

    def hours(self) -> float:
        return (time.monotonic() - self.begun) / 3600

    def start(self, sandbox: Sandbox) -> None:
        self.authority = members.BackdatingAuthority(sandbox)
        self.ensemble = members.start(sandbox, self.authority)
        self.client_threads = min(member.client_threads() for member in self.ensemble)
        if members.CORES:
            expected = min(math.ceil(members.CORES / 2), CLIENT_THREADS_MAX)
            assert self.client_threads == expected, f"{self.client_threads} client threads instead of {expected}"

    def run(self, sandbox: Sandbox, hours: float) -> None:
        self.start(sandbox)
        self.round(FIRST_ROUND)
        while self.hours() < hours or len(self.minutes) < drift.SAMPLES_MIN:
            self.round([next(self.steps) for _ in range(STEPS_PER_ROUND if hours else STEPS_PER_SHORT_ROUND)])
            for member in self.ensemble:
                member.must_run()
                assert not list(member.data.glob("ferrokeeper/quarantine/damaged*")), f"{member} has repaired itself"
        assert all(self.fault_counts.values()), f"a kind of fault is missing: {self.fault_counts}"
        # Each step has one short freeze, and tries two hand-overs.
        assert self.fault_counts["hand_over"] >= self.fault_counts["short_freeze"], "most hand-overs have failed"

    def round(self, steps: Sequence[Step]) -> None:
        plan = ", ".join(f"{fault.__name__} under {load}" for fault, load in steps)
        with Sandbox("soak-round") as sandbox:
            try:
                with open(sandbox.path / "checks.log", "w") as log, contextlib.redirect_stdout(log):
                    self.run_clients(sandbox, steps)
                trees.compare(self.ensemble)
                # A member whose clock is a day ahead writes a snapshot after each write, and so never rests.
                for member in self.ensemble:
                    member.clock.set(0)
                self.empty_tree()
                self.inject(faults.purge)
                self.sample(sandbox)
            except Exception as error:
                error.add_note(f"The round had {plan}. Its history is in {sandbox.path}.")
                raise
        latest = lambda name: "/".join(f"{series[-1]:g}" for series in self.samples[name].values())
        values = ", ".join(f"{name} {latest(name)}" for name in drift.MEASURES)
        print(f"round {len(self.minutes)}, {self.minutes[-1]:.1f} min, {self.faults_so_far[-1]} faults: {values}")

    def run_clients(self, sandbox: Sandbox, steps: Sequence[Step]) -> None:
        addresses = [member.address for member in self.ensemble]
        workload = Workload(PROFILE, sandbox.path, self.random.getrandbits(32), lambda: addresses, lambda _: False)
        with contextlib.closing(workload):
            workload.start()
            workload.progress(1)
            self.run_steps(sandbox, steps, lambda: workload.progress(1))
            registers = workload.finish()[linearizability]
        assert not registers["stale reads excluded"], "a read after a sync is from an earlier epoch"
        assert registers["undecided"] < registers["keys"], f"the checker has reached no verdict: {registers}"
        if not registers["undecided"]:
            self.operations += len(select(workload.history.records, "set", "read"))

    def run_steps(
        self, sandbox: Sandbox, steps: Sequence[Step], after_fault: Callable[[], None] = lambda: None
    ) -> None:
        """Injects the faults one after the other. Each step starts a new load, while earlier loads may still run."""
        running = loads.Loads(sandbox, self.ensemble, self.authority)
        for fault, load in steps:
            running.start(load)
            time.sleep(self.random.uniform(0.1, 0.5))
            for each in (*QUICK_FAULTS, fault):
                self.inject(each)
            after_fault()
        running.finish()

    def inject(self, fault: Fault) -> None:
        with contextlib.suppress(faults.NoEffect):
            fault(self.ensemble, self.random)
            self.fault_counts[fault.__name__] += 1
        self.ensemble.wait_serving()

    def check_no_false_alarm(self) -> None:
        """None of the faults outlasts its step, so every member may stop, and no alarm has said otherwise."""
        output = ferrokeeper("ensemble", "--server", self.ensemble.connect_string, "--wait", f"{PATIENCE}s")
        assert "MAY STOP  server 1, server 2, server 3\n" in output, output
        for log in self.ensemble.directory.glob("*/run*.log"):
            alarms = re.findall("alarm restart_unsafe: .*", log.read_text(errors="replace"))
            assert not alarms, f"a false alarm in {log}: {alarms}"

    def empty_tree(self) -> None:
        """Deletes the clients' znodes, which are at most two levels deep."""
        with self.ensemble.session() as session:
            session.sync()
            roots = [f"/{name}" for name in session.children("/") if name != "zookeeper"]
            leaves = [f"{root}/{name}" for root in roots for name in session.children(root)]
            any_version = (-1).to_bytes(4, signed=True)
            members.send_all(session, [(DELETE, text(path) + any_version) for path in leaves + roots], NO_NODE)

    def sample(self, sandbox: Sandbox) -> None:
        control = members.start(sandbox, self.authority)
        # The next self-check, which borrows some threads, is a minute after this one, and so after the measurement.
        self.check_no_false_alarm()
        self.rest()
        resources = {member.sid: measures.resources(member) for member in self.ensemble}
        latencies = measures.latencies(self.ensemble, control)
        for sid in resources:
            for name, value in (resources[sid] | latencies[sid]).items():
                self.samples[name][sid].append(value)
        self.minutes.append(round(self.hours() * 60, 2))
        self.faults_so_far.append(sum(self.fault_counts.values()))

    def rest(self) -> None:
        """Lets the members release their free memory, which they do in a checkpoint at rest.

        That needs a write which the purge's snapshot has not covered. The checkpoint that is due once a minute can cover
        one such write, but not two in a row. On an overloaded machine even two can fail, which adds 15 MiB to the sample.
        So the rest is repeated, and longer each time, until the checkpoint's buffer is gone.
        """

        def write_and_sleep(seconds: float) -> None:
            with self.ensemble.session() as session:
                members.send_all(session, [faults.WRITE])
            time.sleep(seconds)

        def has_released() -> bool:
            write_and_sleep(next(lengths))
            return all(heaps.of(member.pid).largest_block < CHECKPOINT_BUFFER_BYTES for member in self.ensemble)

        lengths = itertools.count(REST_S, REST_S)
        write_and_sleep(REST_S)
        eventually("the members to release their memory", has_released, 5 * PATIENCE)

    def result(self, errors: Iterable[str]) -> JsonObject:
        """The contents of soak.json. `measures` is empty if an error ended the soak before a verdict was possible."""
        failures, judged = list(errors), {}
        for name, measure in drift.MEASURES.items() if len(self.minutes) >= drift.SAMPLES_MIN else ():
            # Only the disk outlasts a restart.
            sids = self.samples[name] if name == "disk" else members.NEVER_RESTARTED
            drifts = {sid: drift.judge(name, self.samples[name][sid]) for sid in sids}
            judged[name] = {"unit": measure.unit, "members": {sid: each._asdict() for sid, each in drifts.items()}}
            failures += (f"drift in the {name} of member {sid}" for sid, each in drifts.items() if each.drifts)
        return {
            "verdict": "failed" if failures else "passed",
            "failures": failures,
            "version": ferrokeeper("--version").strip(),
            "hours": round(self.hours(), 3),
            "seed": SEED,
            "cores": members.CORES,
            "client_threads": self.client_threads,
            "rounds": len(self.minutes),
            "faults": self.fault_counts,
            "operations_checked": self.operations,
            "measures": judged,
            "samples": {"minutes": self.minutes, "faults": self.faults_so_far, **self.samples},
        }


def schedule(random: random.Random) -> Iterator[Step]:
    """Yields each fault with each load, again and again, at nearly equal intervals.

    The early and the late window should see similar work. After a freeze under large values, the server keeps large spare
    buffers for a while, so a cluster of those steps would look like a leak, or hide one.
    """
    names = deque(random.sample(list(loads.LOADS), len(loads.LOADS)))
    while True:
        yield from random.sample(list(zip(FAULTS, names, strict=True)), len(FAULTS))
        names.rotate()


def main(hours: str, directory: StrPath = CACHE) -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    result_file, chart_file = Path(directory, "soak.json"), Path(directory, "soak.svg")
    Path(directory).mkdir(parents=True, exist_ok=True)
    for file in (result_file, chart_file):
        file.unlink(missing_ok=True)
    soak, errors = Soak(), []
    try:
        with Sandbox("soak") as sandbox:
            print(f"SEED={SEED}; the members run in {sandbox.path}")
            sandbox.keep = True  # until the verdict
            soak.run(sandbox, float(hours))
    except (Exception, KeyboardInterrupt) as error:
        traceback.print_exc()
        errors.append(repr(error))
    result = soak.result(errors)
    if result["failures"]:
        print(f"kept in {shutil.move(sandbox.path, directory)}")
    else:
        shutil.rmtree(sandbox.path)
    result_file.write_text(json.dumps(result, separators=(",", ":")) + "\n")
    if result["measures"]:
        chart_file.write_text(chart.draw(result))
    for name, measure in result["measures"].items():
        for sid, each in measure["members"].items():
            print(
                f"{name} of member {sid}: {each['early']:g} early, {each['late']:g} late, {each['allowed']:g} allowed"
            )
    totals = f"{sum(soak.fault_counts.values())} faults, {soak.operations} checked operations"
    print(
        *result["failures"], f"{result['verdict']} after {result['hours']} hours: {totals}; see {result_file}", sep="\n"
    )
    return 1 if result["failures"] else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
