"""Servers in guests, with the interface of the harness's other servers."""

import re
from collections.abc import Iterable, Sequence
from typing import Self

from ensemble.vms.guest import Guest
from harness.ensemble import Ensemble, Member
from harness.sandbox import Sandbox
from harness.types import Settings
from harness.waiting import eventually
from harness.wire import Address

CLIENT_PORT, QUORUM_PORT, ELECTION_PORT = 2181, 2888, 3888
# The paths and the timeouts of the Debian package.
CONFIG, DATA = "/etc/ferrokeeper/zoo.cfg", "/var/lib/ferrokeeper"
TIMEOUTS: Settings = {"tickTime": 2000, "initLimit": 10, "syncLimit": 5, "election.failureTimeoutMs": None}
# Snapshots are frequent, so that faults meet them.
SETTINGS = TIMEOUTS | {"dataDir": DATA, "clientPort": CLIENT_PORT, "snapCount": 300, "nio.numSelectorThreads": None}
# What systemd logs when a service fails. `GuestMember.spawn` imitates it.
EXITED = "ferrokeeper.service: Main process exited"


class GuestMember(Member):
    """A server in a guest. Each exit fails the test, unless the test has taken it with `take_exits`."""

    def __init__(self, ensemble: GuestEnsemble, sid: int, kind: str, role: str) -> None:
        super().__init__(ensemble, sid, kind, role, port=CLIENT_PORT)
        self.guest = ensemble.guests[sid - 1]
        self._taken_exits = 0
        self.guest.sandbox.on_close(self.must_run)

    def __str__(self) -> str:
        return f"the server in {self.guest}"

    @property
    def line(self) -> str:
        return f"server.{self.sid}={self.guest.host}:{QUORUM_PORT}:{ELECTION_PORT}"

    @property
    def address(self) -> Address:
        return self.guest.host, self.port

    def configure(self, members: Iterable[Member] | None = None) -> None:
        super().configure(members)
        self.guest.write(CONFIG, self.config.read_text())

    def write_myid(self) -> None:
        self.guest.run(f"[ -e {DATA}/myid ] || {{ echo {self.sid} > {DATA}/myid; sync; }}")

    def spawn(self) -> Self:
        self.runs += 1
        self.guest.run(f'(set +e; ferrokeeper server {CONFIG}; echo "{EXITED}, status=$?") > /dev/ttyS1 2>&1 &')
        return self

    def pause(self) -> None:
        self.guest.pause()
        self.paused = True

    def resume(self) -> None:
        self.guest.resume()
        self.paused = False

    def log(self) -> str:
        return self.guest.output.read_text(errors="replace")

    def take_exits(self) -> list[int]:
        """The exit codes, or the signals under systemd, with which the server has ended since the last call."""
        exits = re.findall(rf"{EXITED}.* status=(\d+)\D", self.log())[self._taken_exits :]
        self._taken_exits += len(exits)
        return list(map(int, exits))

    def wait_exits(self) -> list[int]:
        return eventually(f"{self} to exit", self.take_exits)

    def must_run(self) -> None:
        exits = self.take_exits()
        assert not exits, f"{self} exited with {exits}:\n{self.log_tail()}"

    def wait_logged(self) -> None:
        """Does not wait, because no test reads a guest's files."""

    def quarantine(self) -> list[str]:
        return self.guest.run(f"ls {DATA}/ferrokeeper/quarantine 2> /dev/null || true").split()


class GuestEnsemble(Ensemble[GuestMember]):
    """One server in each guest. A single server is standalone."""

    member = GuestMember

    def __init__(self, sandbox: Sandbox, guests: Sequence[Guest]) -> None:
        self.guests = guests
        super().__init__(sandbox.directory("ensemble"), ["ferrokeeper"] * len(guests), settings=SETTINGS)

    def running(self) -> Sequence[GuestMember]:
        return [server for server in self if server.guest.qemu]

    def followers(self) -> Sequence[GuestMember]:
        leader = self.leader()
        return [server for server in self.running() if server is not leader]

    def boot(self, *servers: GuestMember) -> None:
        """Boots the guests of these servers, starts the servers, and waits until the ensemble serves."""
        for server in servers:
            server.guest.power_on()
        for server in servers:
            server.guest.wait_booted()
            kind = server.guest.disk.file_system
            server.guest.run(f"grep -qw {kind} /proc/filesystems || modprobe {kind}; mount -t {kind} /dev/vda {DATA}")
            server.configure()
        for server in servers:
            server.spawn()
        self.wait_serving()
