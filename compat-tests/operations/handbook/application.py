"""application.py HOST,... USER JOB: a client for the scenarios, which tries the members in that order.

The program prints a line when its job is under way, and closes its session at SIGTERM.
"""

import os
import signal
import sys
import threading
from typing import NoReturn

from kazoo.client import KazooClient

hosts, user, job = sys.argv[1:]
client = KazooClient(hosts, timeout=30, randomize_hosts=False, auth_data=[("digest", f"{user}:secret")])


def watch() -> None:
    client.exists("/app/config", watch=lambda event: None)


def poll() -> None:
    """Reads a znode as fast as it can."""

    def read_forever() -> NoReturn:
        while True:
            client.get("/app/config")

    threading.Thread(target=read_forever).start()


def lock() -> None:
    """Takes the lock, or queues for it."""
    threading.Thread(target=client.Lock("/locks/orders", f"worker-{user}").acquire).start()


def write() -> None:
    """Writes a znode at each SIGUSR1."""
    signal.signal(signal.SIGUSR1, lambda *_: client.set_async("/app/config", b"new"))


def leak() -> None:
    """Fills a queue that nobody consumes."""
    for _ in range(24):
        with client.transaction() as transaction:
            for _ in range(500):
                transaction.create("/app/queue/job-", bytes(200), sequence=True)


def end(*_: object) -> NoReturn:
    client.stop()
    os._exit(0)


signal.signal(signal.SIGTERM, end)
client.start(timeout=None)
{each.__name__: each for each in (watch, poll, lock, write, leak)}[job]()
print("ready", flush=True)
while True:
    signal.pause()
