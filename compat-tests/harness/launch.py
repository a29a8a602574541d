"""Starts servers for the suites that are not written in Python. SERVER names the kind, JVMFLAGS adds -D options.

launch serve DIR PORT [KEY=VALUE ...]        becomes a standalone server on a new or used directory; PORT 0 is a free
                                             port; prints the port once the server serves, and nothing on failure
launch config FILE                           becomes a server on a zoo.cfg that the caller wrote
launch supervise KINDS DIR [KEY=VALUE ...]   starts a standalone server, or an ensemble of KIND,KIND,...; prints the
                                             client ports, the leader's first; ends the servers when stdin ends
"""

import os
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NoReturn

from harness.crashes import EXIT_IS_JUDGED
from harness.ensemble import Ensemble
from harness.project import KIND
from harness.server import Server, four_letter, server_command
from harness.types import Settings, StrPath
from harness.waiting import eventually

FLAGS = os.environ.get("JVMFLAGS", "").split()


def parse(lines: Iterable[str]) -> Settings:
    return dict(line.split("=", 1) for line in lines)


def become(command: Sequence[StrPath], directory: StrPath) -> NoReturn:
    log = os.open(Path(directory) / "server.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    os.dup2(log, 1)
    os.dup2(log, 2)
    # A suite ends its servers by signals, and ignores their status.
    environment = {name: value for name, value in os.environ.items() if name not in EXIT_IS_JUDGED}
    os.execvpe(command[0], tuple(command), environment)


def serve(directory: StrPath, port: str, *lines: str) -> None:
    server = Server(directory, KIND, parse(lines), flags=FLAGS, port=int(port))
    server.configure()
    command, pid = server.command(), os.getpid()
    # The server keeps this process id, so that the caller can signal the server and wait for its exit.
    if os.fork():
        become(command, directory)
    else:
        announce(server, pid)


def announce(server: Server, pid: int) -> None:
    """Prints the port once the parent process, `pid`, serves."""

    def log() -> str:
        return (server.directory / "server.log").read_text(errors="replace")

    def serves() -> bool:
        if os.getppid() != pid:
            sys.exit(f"{server} exited before it served:\n{log()}")
        return "Mode: standalone" in (four_letter(server.port, "srvr") or "")

    eventually(lambda: f"{server} to serve:\n{log()}", serves)
    print(server.port)


def config(file: str) -> None:
    become(server_command(KIND, file, FLAGS), Path(file).parent)


def supervise(kinds: str, directory: StrPath, *lines: str) -> None:
    if "," in kinds:
        # Long ticks: a slow caller must not cost the ensemble its leader.
        owner = Ensemble(directory, kinds.split(","), settings={"tickTime": 2000} | parse(lines), flags=FLAGS)
        servers = list(reversed(owner.participants()))
    else:
        owner = Server(directory, kinds, parse(lines), flags=FLAGS)
        servers = [owner]
    try:
        owner.start()
        print(*(server.port for server in servers), flush=True)
        sys.stdin.read()
    finally:
        owner.kill()


if __name__ == "__main__":
    commands = {command.__name__: command for command in (serve, config, supervise)}
    if len(sys.argv) < 2 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    commands[sys.argv[1]](*sys.argv[2:])
