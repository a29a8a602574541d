"""Measures failover: the time from the leader's SIGKILL to the first acknowledged write of a later epoch.

    PYTHONPATH=compat-tests python3 bench/lib/failover.py --dir target/bench --mix java,java,java --rounds 30

The mixes take turns, each with one ensemble for all rounds. One client writes continuously through each follower and
reconnects every millisecond, so the result is the servers' share of the outage. A stock client adds its own backoff.
"""

import argparse
import contextlib
import os
import signal
import statistics
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from harness.ensemble import Ensemble
from harness.session import Session, Unknown
from harness.waiting import eventually

# ZooKeeper's sample configuration.
SETTINGS = {
    "tickTime": 2000,
    "initLimit": 10,
    "syncLimit": 5,
    "minSessionTimeout": 4000,
    "election.failureTimeoutMs": None,
}
PATH = "/failover"
WARMUP_WRITES = 50


class Writer(Session):
    """Writes through one server, one request at a time."""

    def __init__(self, server):
        super().__init__(lambda: [server.port])
        self.writes = 0
        self.first_ack = {}  # epoch: when its first write was acknowledged

    def back_off(self):
        time.sleep(0.001)

    def write_until(self, stop):
        self.ensure(PATH)
        while not stop.is_set():
            with contextlib.suppress(Unknown):
                epoch = self.set(PATH, b"x").mzxid >> 32
                self.first_ack.setdefault(epoch, time.monotonic())
                self.writes += 1
        self.close()


def measure(ensemble):
    """Kills and restarts the leader. Returns the seconds without writes, and the new leader."""
    leader = ensemble.leader()
    writers = [Writer(server) for server in ensemble.followers()]
    stop = threading.Event()
    with ThreadPoolExecutor(len(writers)) as pool:
        futures = [pool.submit(writer.write_until, stop) for writer in writers]

        def wait(what, condition):
            eventually(what, lambda: all(map(condition, writers)) or any(future.done() for future in futures))

        try:
            wait("writes before the kill", lambda writer: writer.writes > WARMUP_WRITES)
            old_epoch = leader.zxid() >> 32
            killed_at = time.monotonic()
            leader.kill()
            # A write of the old epoch can still be acknowledged after the kill, and proves nothing.
            wait("writes of a later epoch", lambda writer: max(writer.first_ack) > old_epoch)
        finally:
            stop.set()
        for future in futures:
            future.result()
    recovered_at = min(at for writer in writers for epoch, at in writer.first_ack.items() if epoch > old_epoch)
    new_leader = ensemble.leader()
    leader.spawn()
    ensemble.wait_serving()
    return recovered_at - killed_at, new_leader


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mix", action="append", required=True, help="kinds of servers, leader first; repeatable")
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--dir", required=True, help="an existing directory on a real disk")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    ensembles, times = {}, {mix: [] for mix in options.mix}
    with contextlib.ExitStack() as stack:
        for mix in times:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="failover-", dir=options.dir))
            # The JVM runs with its default options.
            ensembles[mix] = Ensemble(os.path.abspath(directory), mix.split(","), settings=SETTINGS, jvm=())
            stack.callback(ensembles[mix].kill)
            ensembles[mix].start()
        for number in range(1, options.rounds + 1):
            for mix, ensemble in ensembles.items():
                seconds, leader = measure(ensemble)
                times[mix].append(seconds * 1000)
                print(f"round {number}: {mix}: {seconds * 1000:.0f} ms, new leader: {leader.kind}", flush=True)
    for mix, ms in times.items():
        print(f"{mix}: median {statistics.median(ms):.0f} ms, worst {max(ms):.0f} ms of {len(ms)}")


if __name__ == "__main__":
    main()
