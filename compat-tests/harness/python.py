"""Installs the dependency groups of pyproject.toml from uv.lock. As a program, prints the interpreter that has pytest."""

import functools
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

from harness.project import TESTS, cached


@functools.cache
def packages(group: str) -> Path:
    """A directory for PYTHONPATH with the packages of a dependency group."""
    return cached(
        f"python-{group}",
        (sys.version, requirements(group)),
        lambda directory: install(group, "--python", sys.executable, "--target", directory),
    )


def virtual_environment() -> Path:
    """The environment with the group `dev`, in which pytest runs."""

    def fill(directory: Path) -> None:
        run(sys.executable, "-m", "venv", "--without-pip", directory)
        install("dev", "--python", directory / "bin/python")

    return cached("venv", (sys.version, requirements("dev")), fill)


def requirements(group: str) -> str:
    """The locked versions and hashes of a group and its dependencies, in the format of requirements.txt."""
    return run(uv(), "export", "--frozen", "--no-header", "--no-annotate", "--only-group", group)


def install(group: str, *destination: str | Path) -> None:
    # `uv sync` would download from the addresses in the lock file. `uv pip` asks the index, which may be a mirror.
    options = ["--quiet", "--no-deps", "--require-hashes", *mirror_options()]
    run(uv(), "pip", "install", *options, *destination, "--requirements", "-", stdin=requirements(group))


def mirror_options() -> list[str]:
    """Tells uv about the index that pip is configured for, because uv does not read pip's settings."""
    settings = dict(re.findall(r"^(\S+)\.index-url='(.*)'$", run(uv().with_name("pip"), "config", "list"), re.M))
    index = settings.get(":env:") or settings.get("install") or settings.get("global")
    return ["--default-index", index] if index and "UV_DEFAULT_INDEX" not in os.environ else []


@functools.cache
def uv() -> Path:
    """The program uv, in the version of the lock file. pip installs it."""
    [locked] = [each for each in tomllib.loads((TESTS / "uv.lock").read_text())["package"] if each["name"] == "uv"]
    requirement = " ".join([f"uv=={locked['version']}", *(f"--hash={wheel['hash']}" for wheel in locked["wheels"])])

    def fill(directory: Path) -> None:
        run(sys.executable, "-m", "venv", directory)
        options = ["--quiet", "--disable-pip-version-check", "--requirement", "/dev/stdin"]
        run(directory / "bin/pip", "install", *options, stdin=requirement)

    return cached("uv", (sys.version, requirement), fill) / "bin/uv"


def run(*command: str | Path, stdin: str = "") -> str:
    """Runs a command beside pyproject.toml, where uv finds its settings, and returns the output."""
    # Checkouts share uv's cache. On a busy machine, another one may compile a package for longer than uv would wait.
    env = {"UV_LOCK_TIMEOUT": "3600"} | os.environ
    done = subprocess.run(command, cwd=TESTS, env=env, input=stdin, stdout=subprocess.PIPE, text=True, check=True)
    return done.stdout


if __name__ == "__main__":
    print(virtual_environment() / "bin/python")
