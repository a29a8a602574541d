"""A server that is started from a package's files."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from harness.server import Server
from harness.types import StrPath, Word


class InstalledServer(Server):
    """Runs `command_line` on the package's own zoo.cfg, `config`, in which only the client port is changed."""

    def __init__(self, *arguments: Any, command_line: list[StrPath], config: Path, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.command_line, self.config = command_line, config
        config.write_text(re.sub(r"(?m)^clientPort=.*", f"clientPort={self.port}", config.read_text()))

    def command(self) -> list[StrPath]:
        return self.command_line


def assert_reads_its_write(run: Callable[..., str], *cli: Word) -> None:
    """`run(*words)` executes a command and returns its output; `cli` starts Ferrokeeper's client."""
    run(*cli, "--quiet", "create", "/a", "1")
    assert run(*cli, "--quiet", "get", "/a").strip() == "1"
