"""Records traffic with tcpdump, and runs `ferrokeeper trial`."""

import contextlib
import json
import signal
import socket
import uuid
from collections.abc import Generator, Iterable
from pathlib import Path

from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.server import Server
from harness.types import JsonObject
from harness.waiting import eventually

EXIT_CODES = {"ready": 0, "ready after these steps": 0, "differs": 1, "not ready": 3, "inconclusive": 4}


@contextlib.contextmanager
def tcpdump(sandbox: Sandbox, servers: Iterable[Server], interface: str = "any") -> Generator[Path]:
    """Captures the client ports during the block, and yields the file."""
    file = sandbox.directory("capture") / "zk.pcap"
    ports = [server.port for server in servers]
    wanted = " or ".join(f"port {port}" for port in ports)
    process = sandbox.spawn(["tcpdump", "-i", interface, "-Z", "root", "-B", 65536, "-U", "-w", file, wanted])

    def catch_up() -> None:
        mark = uuid.uuid4().bytes

        def is_captured() -> bool:
            with socket.socket(type=socket.SOCK_DGRAM) as udp:
                udp.sendto(mark, ("127.0.0.1", ports[0]))
            return file.exists() and mark in file.read_bytes()

        eventually("a mark in the capture", is_captured, interval=0.5)

    catch_up()
    yield file
    catch_up()
    process.send_signal(signal.SIGINT)
    process.wait()


def trial(sandbox: Sandbox, config: Path, *captures: Path) -> JsonObject:
    """The report as JSON."""
    options = ["--capture", *captures] if captures else []
    done = sandbox.run([FERROKEEPER, "trial", config, "--output", "json", *options], check=False)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.returncode == EXIT_CODES[report["verdict"]]
    return report


def share_compared(tally: JsonObject) -> float:
    compared = tally["equal"] + tally["different"] + tally["deliberate"] + tally["java_faults"]
    return compared / (compared + sum(tally["unchecked"].values()))


def answered(responses: JsonObject) -> JsonObject:
    """The tally without the requests to which Java never responded, as those in flight at a kill."""
    unchecked = {why: count for why, count in responses["unchecked"].items() if "ended first" not in why}
    return responses | {"unchecked": unchecked}
