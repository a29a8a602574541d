"""Installs the Python dependencies that pyproject.toml pins. As a program, prints the interpreter that has pytest."""

import subprocess
import sys
import tomllib

from harness.project import TESTS, cached


def pins(group):
    return tomllib.loads((TESTS / "pyproject.toml").read_text())["dependency-groups"][group]


def pip_install(python, *arguments):
    options = ["--quiet", "--no-deps", "--use-pep517", "--disable-pip-version-check"]
    subprocess.run([python, "-m", "pip", "install", *options, *arguments], stdout=sys.stderr, check=True)


def packages(group, *, build_isolation=False):
    """A directory for PYTHONPATH with the packages of a dependency group.

    With `build_isolation`, a package that has no wheel is built with the tools that it asks for, not with our setuptools.
    """
    wanted = pins(group)
    options = [] if build_isolation else ["--no-build-isolation"]
    return cached(
        f"python-{group}",
        (sys.version, wanted),
        lambda directory: pip_install(sys.executable, *options, "--target", directory, *wanted),
    )


def virtual_environment():
    def fill(directory):
        subprocess.run([sys.executable, "-m", "venv", directory], check=True)
        pip_install(directory / "bin/python", *pins("pytest"))

    return cached("venv", (sys.version, pins("pytest")), fill)


if __name__ == "__main__":
    print(virtual_environment() / "bin/python")
