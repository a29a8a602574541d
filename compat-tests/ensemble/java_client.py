"""Drives a Java client in another process, which reads one command and prints one response per line.

CURATOR_VERSION selects the Curator release.
"""

import os
import queue
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from harness import java
from harness.sandbox import Sandbox
from harness.types import StrPath, required
from harness.waiting import PATIENCE

CURATOR_VERSION = os.environ.get("CURATOR_VERSION", "5.9.0")


def curator_classpath() -> str:
    jars = java.maven_classpath(
        f"curator-tracker-{CURATOR_VERSION}",
        f"org.apache.zookeeper:zookeeper:{java.VERSIONS['java']}",
        f"org.apache.curator:curator-recipes:{CURATOR_VERSION}",
    )
    return f"{jars}:{java.logback()}"


class Endpoint(Protocol):
    """Where a client connects: an ensemble, a server, or something that stands for another port of a server."""

    @property
    def connect_string(self) -> str: ...


class JavaClient:
    """Runs a source file below this directory. The program also prints "state ..." when its connection state changes."""

    def __init__(
        self, sandbox: Sandbox, source: StrPath, classpath: str, ensemble: Endpoint, flags: Sequence[str] = ()
    ) -> None:
        logging = java.logging_flag(sandbox.path, "WARN", "System.err")
        program = Path(__file__).parent / source
        self.log_path = sandbox.path / f"{program.stem}.log"
        self.process = sandbox.spawn(
            ["java", *java.TEST_JVM, logging, *flags, "-cp", classpath, program, ensemble.connect_string],
            log=program.stem,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.states, self.responses = queue.Queue[str](), queue.Queue[str]()
        threading.Thread(target=self._read_output, daemon=True).start()

    def _read_output(self) -> None:
        for line in required(self.process.stdout):
            (self.states if line.startswith("state ") else self.responses).put(line.strip())

    def next_state(self) -> str:
        return self.states.get(timeout=PATIENCE).removeprefix("state ")

    def call(self, command: str) -> str:
        print(command, file=self.process.stdin, flush=True)
        return self.responses.get(timeout=PATIENCE)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
