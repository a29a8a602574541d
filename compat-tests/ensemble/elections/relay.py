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
        # By source, the relay's port for each port of a target.
        self.member, self.ports, routes = member, {}, []
        for source in ensemble:
            targets = [each for each in ensemble if (source is member) != (each is member)]
            relayed = {port: free_port() for each in targets for port in (each.quorum_port, each.election_port)}
            redirects = "".join(f" {target}:{listening}" for target, listening in relayed.items())
            source.env |= {"LD_PRELOAD": str(redirect_library()), "REDIRECTS": redirects}
            routes += [f"{listening}:{target}" for target, listening in relayed.items()]
            self.ports[source] = relayed
        command = [sys.executable, Path(__file__).with_name("relay_process.py"), *routes]
        self.process = sandbox.spawn(command, log="relay", stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self.process.stdout.readline() == "ready\n"

    def cut(self):
        """Nothing arrives, not even the end of a connection."""
        self.process.send_signal(signal.SIGSTOP)

    def heal(self):
        """What was sent meanwhile arrives late, as TCP retransmits it."""
        self.process.send_signal(signal.SIGCONT)

    def hold(self, *followers):
        """Keeps back what these followers of the member send on their current links. They still hear the member."""
        self._command("hold", followers)

    def release(self, *followers):
        self._command("release", followers)

    def close(self, *followers):
        """Ends the current links of these followers. What was kept back is lost."""
        self._command("close", followers)

    def _command(self, method, followers):
        ports = [self.ports[follower][self.member.quorum_port] for follower in followers]
        print(method, *ports, file=self.process.stdin, flush=True)
        assert self.process.stdout.readline().startswith(method)
