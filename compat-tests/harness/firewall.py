"""Drops packets by nftables, so that TCP's own timers run. The caller must be in a network namespace of its own."""

import contextlib
import os
import subprocess
from collections.abc import Generator

from harness.ensemble import Ensemble
from harness.types import StrPath

ENVIRONMENT = {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}


def run(*command: StrPath) -> str:
    return subprocess.run(command, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True, check=True).stdout


@contextlib.contextmanager
def outage(ensemble: Ensemble) -> Generator[None]:
    """No packet passes between the members, and no sender is told. Clients still reach every member."""
    ports = ", ".join(f"{member.quorum_port}, {member.election_port}" for member in ensemble)
    rules = "".join(f"tcp {end} {{ {ports} }} drop; " for end in ("sport", "dport"))
    run("nft", f"table inet outage {{ chain input {{ type filter hook input priority 0; {rules}}}; }}")
    try:
        yield
    finally:
        run("nft", "delete table inet outage")
