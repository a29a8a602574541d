"""The changing load beside the checked clients: `ferrokeeper bench` over TLS."""

import contextlib
import re

from harness.project import FERROKEEPER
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


@contextlib.contextmanager
def running(name, sandbox, ensemble, authority):
    """Runs a load beside a fault. The generator exits if it loses a connection, and must then succeed after the fault."""
    command = [FERROKEEPER, "bench", *LOADS[name].split(), "--warmup", 0, "--seconds", 30]
    command += ["--server", ",".join(f"127.0.0.1:{member.secure_port}" for member in ensemble)]
    command += ["--cacert", authority.certificate, "--cert", authority.client_store]
    start = lambda timeout_ms: sandbox.spawn([*command, "--session-timeout", timeout_ms], log="load")
    # The sessions of an interrupted run should expire before the members rest.
    process = start(10_000)
    yield
    status = process.wait(PATIENCE)
    # An epoch can end at any time, and take connections with it.
    for _ in range(3):
        if status != 0:
            ensemble.wait_serving()
            # The generator sends no pings while it opens its sessions, which takes long on a busy machine.
            status = start(60_000).wait(PATIENCE)
    output = (sandbox.path / "load.log").read_text()
    assert status == 0 and not WRONG_RESPONSE.search(output), f"the load of {name} failed:\n{output}"
