"""The three kinds of installation: their files, and the handbook's commands for each."""

import shutil
from pathlib import Path
from typing import NamedTuple

from harness.project import FERROKEEPER, ROOT
from harness.sandbox import Sandbox
from operations.handbook.procedures import procedures

# The patterns of the files' names, by the word that follows `sh install` in the handbook.
KINDS = {"deb": "ferrokeeper_*.deb", "rpm": "ferrokeeper-*.rpm", "archive": "ferrokeeper-*-linux-*.tar.gz"}

# Debian has all this too, but rpm does not know what dpkg has installed.
BASE_SYSTEM = """
Name: base-system
Version: 1
Release: 1
Summary: What AlmaLinux provides
License: none
BuildArch: noarch
Provides: glibc = {glibc}, libstdc++, /bin/sh, /bin/bash, /usr/sbin/useradd
Provides: /usr/bin/awk, /usr/bin/find, /usr/bin/flock, /usr/bin/grep, /usr/bin/sed
%description
%files
"""


class Build(NamedTuple):
    """A program, and the directory with the three files that contain the program."""

    program: Path
    directory: Path

    def file(self, kind: str) -> Path:
        [file] = self.directory.glob(KINDS[kind])
        return file


def build(sandbox: Sandbox, program: Path = Path(FERROKEEPER)) -> Build:
    directory = sandbox.directory("packages")
    sandbox.run([ROOT / "docker/package/build", program, directory])
    return Build(program, directory)


def build_older(sandbox: Sandbox) -> Build:
    """Imitates an older release. Its program and its zoo.cfg differ from ours by a comment at the end.

    A package manager considers replacing a configuration file only if the two versions ship different ones.
    """
    tree, directory = sandbox.directory("tree"), sandbox.directory("packages")
    shutil.copytree(ROOT / "docker/package", tree / "docker/package")
    for name in ("docker/bin", "docker/helm", "docker/notices", "src"):
        (tree / name).symlink_to(ROOT / name)
    for name in ("LICENSE", "README.md"):
        shutil.copy(ROOT / name, tree)

    program = Path(shutil.copy(FERROKEEPER, tree / "ferrokeeper"))
    for path in (program, tree / "docker/package/zoo.cfg"):
        with open(path, "a") as file:
            file.write("# older\n")
    sandbox.run([tree / "docker/package/build", "--version", "0.0.1", program, directory])
    return Build(program, directory)


def base_system(sandbox: Sandbox, glibc: str = "2.36") -> Path:
    """An RPM without files, which provides the dependencies of ours."""
    directory = sandbox.directory("base-system")
    (directory / "spec").write_text(BASE_SYSTEM.format(glibc=glibc))
    sandbox.run(["rpmbuild", "-bb", "--define", f"_topdir {directory}", directory / "spec"])
    [file] = directory.glob("RPMS/noarch/*.rpm")
    return file


def commands(name: str, fence: str = "install", page: str = "install") -> str:
    """The blocks of a page that have this fence. `name` is their section, and the further words of their fence."""
    steps = procedures(fence)[f"{page} {name}"]
    assert steps, f"{page}.md has no block `sh {fence}` for {name}"
    return "".join(block.code for _, block in steps)
