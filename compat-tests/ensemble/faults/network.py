"""One network namespace for each server, joined by a bridge. The caller must be in new network and mount namespaces.

The faults are data (`blocked`, `loss`, `delay`), and `apply` translates them into iptables rules.
"""

import subprocess
from collections.abc import Iterable
from pathlib import Path

from harness.project import cached
from harness.types import Process, StrPath, required

BRIDGE = "10.77.0.254"  # the address of the clients
CLIENTS = 0  # stands for the clients where a server id is expected

# The server ids of the source and of the destination.
type Link = tuple[int, int]
# The delay and the jitter, in ms.
type Delay = tuple[int, int]


def run(*command: StrPath, input: str | None = None) -> None:
    subprocess.run(command, input=input, text=True, check=True)


def delay_program() -> Path:
    source = Path(__file__).with_name("delays.c")
    return cached("delays", source.read_text(), lambda to: run("cc", "-O2", "-o", to / "delays", source)) / "delays"


class Network:
    def __init__(self, sids: Iterable[int], link_delay: Delay | None = None) -> None:
        """`link_delay` is the (delay, jitter) in ms that the packets between servers have without a fault."""
        self.sids, self.link_delay = list(sids), link_delay
        # A private /run, where `ip` registers the namespaces and iptables takes its lock.
        run("mount", "-t", "tmpfs", "none", "/run")
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "br0", "type", "bridge")
        run("ip", "addr", "add", f"{BRIDGE}/24", "dev", "br0")
        run("ip", "link", "set", "br0", "up")
        for sid in self.sids:
            run("ip", "netns", "add", f"s{sid}")
            run("ip", "link", "add", f"veth{sid}", "type", "veth", "peer", "name", "eth0", "netns", f"s{sid}")
            run("ip", "link", "set", f"veth{sid}", "master", "br0", "up")
            for command in ("ip link set lo up", f"ip addr add {self.address(sid)}/24 dev eth0", "ip link set eth0 up"):
                run(*self.enter(sid), *command.split())
        self.delayers: dict[int, tuple[Delay, Process]] = {}  # by server id
        self.heal()

    @staticmethod
    def address(sid: int) -> str:
        return BRIDGE if sid == CLIENTS else f"10.77.0.{sid}"

    @staticmethod
    def enter(sid: int) -> list[str]:
        """The prefix that runs a command in the server's namespace."""
        return ["nsenter", f"--net=/run/netns/s{sid}", "--"]

    def heal(self) -> None:
        self.blocked: set[Link] = set()
        self.loss: dict[int, float] = {}  # server id: fraction of its incoming packets that is dropped
        self.delay: dict[int, Delay] = {}  # server id: delay of its outgoing packets
        self.apply()

    def apply(self) -> None:
        for sid in self.sids:
            rules = ["*filter", ":INPUT ACCEPT", ":FORWARD ACCEPT", ":OUTPUT ACCEPT"]
            for source, destination in sorted(self.blocked):
                if destination == sid:
                    rules.append(f"-A INPUT -s {self.address(source)} -j DROP")
                if (source, destination) == (sid, CLIENTS):
                    rules.append(f"-A OUTPUT -d {BRIDGE} -j DROP")
            if sid in self.loss:
                rules.append(f"-A INPUT -i eth0 -m statistic --mode random --probability {self.loss[sid]} -j DROP")
            if sid in self.delay:
                rules.append("-A OUTPUT -o eth0 -j NFQUEUE --queue-num 0 --queue-bypass")
            elif self.link_delay:
                rules.append(f"-A OUTPUT -o eth0 ! -d {BRIDGE} -j NFQUEUE --queue-num 0")
            self._update_delayer(sid, self.delay.get(sid, self.link_delay))
            run(*self.enter(sid), "iptables-restore", input="\n".join([*rules, "COMMIT", ""]))

    def _update_delayer(self, sid: int, wanted: Delay | None) -> None:
        current, process = self.delayers.get(sid, (None, None))
        if current == wanted:
            return
        if process:
            process.kill()
            process.wait()
            del self.delayers[sid]
        if wanted:
            command = [*self.enter(sid), delay_program(), *map(str, wanted)]
            process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
            assert required(process.stdout).readline() == "ready\n", "cannot delay packets: the kernel has no NFQUEUE"
            self.delayers[sid] = wanted, process
