"""One round of test_faults.py, inside new network, mount and process namespaces.

Usage: run_round DIR PROFILE SEED SECONDS KIND...
"""

import re
import sys
import time
from pathlib import Path

from ensemble.faults.members import IsolatedEnsemble
from ensemble.faults.nemesis import WEIGHTS, Nemesis, hand_over, kill_one, kill_successive_leaders
from ensemble.faults.network import Network
from ensemble.histories.checkers import ephemerals, linearizability, locks, pairs, sequences, session_order, watches
from ensemble.histories.history import Epochs, History, select
from ensemble.histories.recorders import Workload
from harness import trees
from harness.session import Session, SessionLost
from harness.waiting import eventually

CHECKERS = [linearizability, session_order, sequences, locks, ephemerals, watches, pairs]
SETTINGS = {"tickTime": 300, "initLimit": 20, "syncLimit": 5, "election.failureTimeoutMs": None}
SYNC_LIMIT_S = SETTINGS["tickTime"] * SETTINGS["syncLimit"] / 1000
# All clients must progress within this time after the last fault. Election notifications back off to 60 s.
RECOVERY_S = 90
# Abandoned sessions, with a timeout of 4 s, must expire within this time.
EXPIRY_S = 15
# The (delay, jitter) in ms of the links between members, and the weights of the faults. Clients are much faster than the
# links of "zones", so they can see the order in which the members commit.
PROFILES = {
    "all": (None, WEIGHTS),
    "zones": ((15, 5), {hand_over: 3, kill_one: 3, kill_successive_leaders: 1}),
}


class Round:
    def __init__(self, directory, profile, seed, kinds):
        link_delay, self.weights = PROFILES[profile]
        self.ensemble = IsolatedEnsemble(directory, kinds, Network(range(1, len(kinds) + 1), link_delay), SETTINGS)
        self.history = History(directory / "history.jsonl")
        self.nemesis = Nemesis(self.ensemble, seed, SYNC_LIMIT_S)
        addresses = [server.address for server in self.ensemble]
        # A Java leader handles a sync from its own clients like a read, without waiting for pending commits.
        strong_sync = {server.address for server in self.ensemble if server.kind == "ferrokeeper"}
        self.workload = Workload(lambda: addresses, self.history, seed, strong_sync.__contains__)

    def run(self, seconds):
        try:
            self.ensemble.start()
            self.workload.start()
            self.nemesis.run(seconds, self.weights)
            self.wait_recovered()
            self.check_processes()
            self.record_final_state()
            print(f"faults: {dict(self.nemesis.counts)}")
            print(f"{trees.compare(self.ensemble)} znodes, {self.ensemble.repaired_epochs} Java epoch files repaired")
            for checker in CHECKERS:
                print(f"{checker.__name__.rpartition('.')[2]}: {checker.check(self.history.records)}")
            self.check_excluded_reads()
        except BaseException:
            self.ensemble.kill()
            for server in self.ensemble:
                server.save_data()
            raise
        finally:
            self.history.close()

    def wait_recovered(self):
        """Waits until every client has made progress since the last fault, and stops the workload."""
        healed_at = time.monotonic()

        def stalled():
            self.nemesis.reap()
            self.workload.raise_failures()
            return self.workload.stalled_since(healed_at + 1)

        eventually(lambda: f"progress of {stalled()}", lambda: not stalled(), RECOVERY_S)
        self.nemesis.log(f"all clients recovered after {time.monotonic() - healed_at:.2f} s")
        self.ensemble.wait_serving()
        self.workload.stop(30)

    def check_processes(self):
        """Ferrokeeper may exit only after a disk fault, and must never panic."""
        for server, status, had_disk_fault in self.nemesis.exits:
            assert server.kind != "ferrokeeper" or had_disk_fault, f"{server} exited with status {status}"
        for log in self.ensemble.directory.glob("*/run*.log"):
            panic = re.search(r".*panicked at.*(\n.*){0,5}", log.read_text(errors="replace"))
            assert not panic, f"{log}: {panic.group()}"

    def check_excluded_reads(self):
        """The checkers excuse a stale read after a sync with a deposed leader. Only Java needs that excuse."""
        if all(server.kind == "ferrokeeper" for server in self.ensemble):
            epochs = Epochs(self.history.records)
            stale = [record for record in select(self.history.records, "read") if not epochs.is_current(record)]
            assert not stale, f"reads after a sync are from an earlier epoch: {stale}"

    def record_final_state(self):
        """Writes with every surviving session, and records what a new session reads."""
        clients, alive = self.workload.clients, []
        for client in clients:
            try:
                client.session.sync()
                client.session.set("/fence", str(1 << 62).encode())
                alive.append(client.session.id)
                client.record("usable", client.session.last_heard, True)
            except SessionLost:
                client.record_expiry(client.session)
        reader = Session(self.workload.addresses, 60_000)

        def record(op, begun=None, **fields):
            now = time.monotonic()
            self.history.add(client="end", session=0, op=op, t0=begun or now, t1=now, **fields)

        def owners():
            reader.sync()
            stats = {f"/e/{name}": reader.exists(f"/e/{name}") for name in reader.children("/e")}
            return [[path, stat.owner] for path, stat in stats.items() if stat]

        def only_live_owners():
            for client in clients:
                client.session.ping()
            return all(owner in alive for _, owner in owners())

        eventually(lambda: f"abandoned sessions to expire: {owners()}", only_live_owners, EXPIRY_S, interval=0.2)
        record("end of ephemerals", alive=alive, znodes=owners())
        for client in clients:
            client.session.close()

        def read_children(parent):
            for name in reader.children(parent):
                begun, path = time.monotonic(), f"{parent}/{name}"
                data, stat = reader.get(path)
                yield begun, path, data.decode(), stat

        record("end of sequences", znodes=[[path, data, stat.czxid] for _, path, data, stat in read_children("/q")])
        a, b = ([data, stat.mzxid, stat.version] for _, _, data, stat in read_children("/m"))
        record("end of pairs", a=a, b=b)
        for begun, path, data, stat in read_children("/r"):
            record("read", begun, key=path, value=data, version=stat.version, zxid=reader.last_zxid)
        reader.close()


if __name__ == "__main__":
    # This is process 1 of its namespace, so the kernel kills the servers when it exits.
    directory, profile, seed, seconds, *kinds = sys.argv[1:]
    Round(Path(directory), profile, int(seed), kinds).run(float(seconds))
