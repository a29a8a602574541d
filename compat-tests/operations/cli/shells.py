"""The two command-line clients: `ferrokeeper cli`, and Java's zkCli."""

import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness import java
from harness.project import FERROKEEPER, cached
from harness.sandbox import Sandbox
from harness.types import Completed, Variables, Word


def shell_command(kind: str, *flags: str) -> list[str]:
    """The command that starts the shell of this kind with -D options."""
    if kind == "ferrokeeper":
        return [FERROKEEPER, "cli", *flags]
    classpath, source = java.classpath(logging=False), Path(__file__).with_name("Orderly.java")
    javac = ["javac", "-proc:none", "-nowarn", "-cp", classpath, source, "-d"]
    classes = cached("zkcli", (classpath, source.read_text()), lambda to: subprocess.run([*javac, to], check=True))
    return ["java", *java.SHORT_JVM, *flags, "-cp", f"{classpath}:{classes}", "Orderly"]


class Shell:
    """Runs a shell against one connect string."""

    def __init__(
        self, sandbox: Sandbox, connect_string: str, kind: str = "ferrokeeper", flags: Sequence[str] = ()
    ) -> None:
        self.sandbox = sandbox
        self.command = [*shell_command(kind, *flags), "-server", connect_string]

    def run(self, *arguments: Word, env: Variables | None = None, **options: Any) -> Completed:
        """Returns the CompletedProcess, whatever its exit status."""
        env = {"TZ": "Europe/Berlin", "LC_ALL": "C", **(env or {})}
        return self.sandbox.run([*self.command, *arguments], check=False, env=env, **options)

    def __call__(self, *arguments: Word, **options: Any) -> tuple[str, int]:
        """Returns stdout and stderr, interleaved as on a terminal, and the exit status."""
        done = self.run(*arguments, stderr=subprocess.STDOUT, **options)
        return done.stdout, done.returncode
