"""One round of test_faults.py, inside new network, mount and process namespaces.

Usage: run_round DIR PROFILE EARLY_COMMITS SEED SECONDS KIND...
"""

import sys
import time
from collections.abc import Sequence
from pathlib import Path

from ensemble.faults.members import IsolatedEnsemble
from ensemble.faults.nemesis import WEIGHTS, Nemesis, hand_over, kill_one, kill_successive_leaders
from ensemble.faults.network import Network
from ensemble.workload import NEMESIS, Workload
from harness import trees
from harness.types import Settings
from harness.waiting import eventually

TICK_MS, SYNC_LIMIT = 300, 5
SETTINGS: Settings = {"tickTime": TICK_MS, "initLimit": 20, "syncLimit": SYNC_LIMIT, "election.failureTimeoutMs": 500}
SYNC_LIMIT_S = TICK_MS * SYNC_LIMIT / 1000
# All clients must progress within this time after the last fault. Election notifications back off to 60 s.
RECOVERY_S = 90
# The (delay, jitter) in ms of the links between members, and the weights of the faults. Clients are much faster than the
# links of "zones", so they can see the order in which the members commit.
PROFILES = {
    "all": (None, WEIGHTS),
    "zones": ((15, 5), {hand_over: 3, kill_one: 3, kill_successive_leaders: 1}),
}


class Round:
    def __init__(self, directory: Path, profile: str, early_commits: str, seed: int, kinds: Sequence[str]) -> None:
        link_delay, self.weights = PROFILES[profile]
        settings = SETTINGS | {"earlyCommits": early_commits}
        self.ensemble = IsolatedEnsemble(directory, kinds, Network(range(1, len(kinds) + 1), link_delay), settings)
        self.nemesis = Nemesis(self.ensemble, seed, SYNC_LIMIT_S)
        addresses = [server.address for server in self.ensemble]
        # A Java leader handles a sync from its own clients like a read, without waiting for pending commits.
        weak_sync = {server.address for server in self.ensemble if server.kind != "ferrokeeper"}
        self.workload = Workload(NEMESIS, directory, seed, lambda: addresses, weak_sync.__contains__)

    def run(self, seconds: float) -> None:
        try:
            self.ensemble.start()
            self.workload.start()
            self.nemesis.run(seconds, self.weights)
            self.wait_recovered()
            print(f"{self.nemesis.counts.total()} faults: {dict(self.nemesis.counts)}")
            self.workload.finish()
            print(f"{trees.compare(self.ensemble)} znodes, {self.ensemble.repaired_epochs} Java epoch files repaired")
            if all(server.kind == "ferrokeeper" for server in self.ensemble):
                self.workload.check_no_stale_reads()
            self.ensemble.kill()
        except BaseException:
            self.ensemble.kill()
            for server in self.ensemble:
                server.save_data()
            raise
        finally:
            self.workload.close()

    def wait_recovered(self) -> None:
        """Waits until every client has made progress since the last fault, and stops the workload."""
        healed_at = time.monotonic()

        def stalled() -> list[str]:
            self.nemesis.reap()
            self.workload.raise_failures()
            return self.workload.stalled_since(healed_at + 1)

        eventually(lambda: f"progress of {stalled()}", lambda: not stalled(), RECOVERY_S)
        self.nemesis.log(f"all clients recovered after {time.monotonic() - healed_at:.2f} s")
        self.ensemble.wait_serving()
        self.workload.stop(30)


if __name__ == "__main__":
    # This is process 1 of its namespace, so the kernel kills the servers when it exits.
    directory, profile, early_commits, seed, seconds, *kinds = sys.argv[1:]
    Round(Path(directory), profile, early_commits, int(seed), kinds).run(float(seconds))
