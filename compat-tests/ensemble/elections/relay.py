"""Cuts one Ferrokeeper member off from the others, while its clients still reach it. Needs no root."""

import signal
import subprocess
import sys
from pathlib import Path

from harness.ports import free_port
from harness.project import cached


def redirect_library():
    source = Path(__file__).with_name("redirect.c")
    command = ["cc", "-O2", "-shared", "-fPIC", "-o", "redirect.so", source, "-ldl"]
    directory = cached("redirect", source.read_text(), lambda to: subprocess.run(command, cwd=to, check=True))
    return directory / "redirect.so"


class Relay:
    """A process that carries all traffic between `member` and the other members. Create it before they start.

    Members exchange their configurations, so all have the same addresses, and a preloaded library redirects them.
    """

    def __init__(self, sandbox, ensemble, member):
        ports = {each: (each.quorum_port, each.election_port) for each in ensemble}
        relayed = {port: free_port() for pair in ports.values() for port in pair}
        for source in ensemble:
            targets = [each for each in ensemble if (source is member) != (each is member)]
            redirects = "".join(f" {port}:{relayed[port]}" for target in targets for port in ports[target])
            source.env |= {"LD_PRELOAD": str(redirect_library()), "REDIRECTS": redirects}
        routes = [f"{listening}:{target}" for target, listening in relayed.items()]
        command = [sys.executable, Path(__file__).with_name("relay_process.py"), *routes]
        self.process = sandbox.spawn(command, log="relay", stdout=subprocess.PIPE, text=True)
        assert self.process.stdout.readline() == "ready\n"

    def cut(self):
        """Nothing arrives, not even the end of a connection."""
        self.process.send_signal(signal.SIGSTOP)

    def heal(self):
        """What was sent meanwhile arrives late, as TCP retransmits it."""
        self.process.send_signal(signal.SIGCONT)
