"""Packages from npm."""

import shutil
import subprocess

from harness.project import cached


def node_modules(suite):
    """The packages of the package-lock.json in the directory `suite`, installed outside the source tree."""

    def install(directory):
        for name in ("package.json", "package-lock.json"):
            shutil.copy(suite / name, directory)
        subprocess.run(["npm", "ci", "--no-audit", "--no-fund", "--loglevel=error"], cwd=directory, check=True)

    return cached(f"npm-{suite.name}", (suite / "package-lock.json").read_text(), install) / "node_modules"
