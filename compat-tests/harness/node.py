"""Packages from npm."""

import shutil
import subprocess
from pathlib import Path

from harness.project import cached


def node_modules(suite: Path) -> Path:
    """The packages of the package-lock.json in the directory `suite`, installed outside the source tree."""

    def install(directory: Path) -> None:
        for name in ("package.json", "package-lock.json"):
            shutil.copy(suite / name, directory)
        subprocess.run(["npm", "ci", "--no-audit", "--no-fund", "--loglevel=error"], cwd=directory, check=True)

    return cached(f"npm-{suite.name}", (suite / "package-lock.json").read_text(), install) / "node_modules"
