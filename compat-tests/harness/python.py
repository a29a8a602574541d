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


def packages(group):
    """A directory for PYTHONPATH with the packages of a dependency group."""
    wanted = pins(group)
    return cached(
        f"python-{group}",
        (sys.version, wanted),
        lambda directory: pip_install(sys.executable, "--no-build-isolation", "--target", directory, *wanted),
    )


def virtual_environment():
    def fill(directory):
        subprocess.run([sys.executable, "-m", "venv", directory], check=True)
        pip_install(directory / "bin/python", *pins("pytest"))

    return cached("venv", (sys.version, pins("pytest")), fill)


if __name__ == "__main__":
    print(virtual_environment() / "bin/python")
