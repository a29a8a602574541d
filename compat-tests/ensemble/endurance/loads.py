"""The changing load beside the checked clients: `ferrokeeper bench` over TLS."""

import re

from ensemble.endurance.members import BackdatingAuthority, SoakEnsemble
from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.types import Process, Word
from harness.waiting import PATIENCE

LOADS = {
    "reads": "mixed --reads 95 --connections 20 --depth 20 --ops 30000",
    "large values": "mixed --reads 50 --size 50000 --nodes 4 --connections 6 --rate 100 --ops 300",
    "creates": "create --connections 9 --rate 500 --ops 1500",
    "multis": "multi --nodes 100 --connections 6 --rate 200 --ops 600",
    "watches": "watch --connections 90 --ops 9000",
    "sessions": "churn --connections 6 --ops 300",
}
# No fault excuses these errors of the generator.
WRONG_RESPONSE = re.compile("unexpected answers|not the next in order|was due|more notifications|after the end")


class Loads:
    """Loads that run beside the faults. The generator exits if it loses a connection, and must then succeed after the faults."""

    def __init__(self, sandbox: Sandbox, ensemble: SoakEnsemble, authority: BackdatingAuthority) -> None:
        self.sandbox, self.ensemble, self.authority = sandbox, ensemble, authority
        self.processes: dict[str, Process] = {}  # the latest run of each load

    def start(self, name: str, session_ms: int = 10_000) -> None:
        """Starts a load once its previous run has ended. By default, an interrupted run's sessions expire before the rest."""
        if previous := self.processes.get(name):
            previous.wait(PATIENCE)
        command: list[Word] = [FERROKEEPER, "bench", *LOADS[name].split(), "--warmup", 0, "--seconds", 30]
        command += ["--root", f"/{name}", "--session-timeout", session_ms]
        command += ["--server", ",".join(f"127.0.0.1:{member.secure_port}" for member in self.ensemble)]
        command += ["--cacert", self.authority.certificate, "--cert", self.authority.client_store]
        self.processes[name] = self.sandbox.spawn(command, log=name)

    def finish(self) -> None:
        # An epoch can end at any time, and take connections with it.
        for _ in range(3):
            for name in self.failed():
                self.ensemble.wait_serving()
                # The generator sends no pings while it opens its sessions, which takes long on a busy machine.
                self.start(name, session_ms=60_000)
        failed = self.failed()
        for name in self.processes:
            output = (self.sandbox.path / f"{name}.log").read_text()
            assert name not in failed and not WRONG_RESPONSE.search(output), f"the load of {name} failed:\n{output}"

    def failed(self) -> list[str]:
        """Waits for all loads, and returns those whose latest run has failed."""
        return [name for name, process in self.processes.items() if process.wait(PATIENCE) != 0]
