"""Programs from conda-forge, where Debian has none or an old one. Tests that use them are marked `micromamba`."""

import subprocess
from pathlib import Path

from harness.project import cached


def programs(name: str, *packages: str) -> Path:
    """The directory with the programs of these packages, which the cache keeps as `name`."""
    return cached(name, packages, lambda directory: install(directory, *packages)) / "env/bin"


def install(directory: Path, *packages: str) -> None:
    options = ["--yes", "--quiet", "--prefix", directory / "env", "--channel", "conda-forge"]
    subprocess.run(["micromamba", "create", *options, *packages], check=True)
