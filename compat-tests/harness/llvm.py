"""Finds LLVM's tools for the profiles that an instrumented program writes."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from harness.types import required


def llvm_tool(name: str) -> str:
    """The tool from rustc's version of LLVM, because the format of a raw profile changes between versions."""
    major = required(re.search(r"LLVM version: (\d+)", subprocess.check_output(["rustc", "-vV"], text=True)))[1]
    libraries = Path(subprocess.check_output(["rustc", "--print", "target-libdir"], text=True).strip())
    bundled = libraries.parent / "bin" / name
    if not bundled.exists() and shutil.which("rustup"):
        subprocess.run(["rustup", "component", "add", "llvm-tools"], stdout=sys.stderr, check=False)

    found = shutil.which(bundled) or shutil.which(f"{name}-{major}")
    return found or sys.exit(f"needs {name}: rustup component add llvm-tools, or apt-get install llvm-{major}")
