"""Builds the libraries that tests load into a process with LD_PRELOAD."""

import subprocess
from pathlib import Path

from harness.project import TESTS, cached


def preload_library(name: str) -> Path:
    """The library that is built from harness/`name`.c."""
    source = TESTS / f"harness/{name}.c"
    command = ["cc", "-O2", "-shared", "-fPIC", "-o", f"{name}.so", source, "-ldl"]
    return cached(name, source.read_text(), lambda to: subprocess.run(command, cwd=to, check=True)) / f"{name}.so"


def panicking(trigger: Path) -> dict[str, str]:
    """The environment in which our program panics once the path `trigger` exists."""
    return {"LD_PRELOAD": str(preload_library("panic")), "PANIC_AFTER": str(trigger)}
