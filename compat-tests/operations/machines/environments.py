"""The environments on which the handbook's requirements rest. Each one is set up in namespaces of its own."""

import os
import shlex
import shutil
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from harness.ensemble import Ensemble, Member
from harness.firewall import run
from harness.needs import UNSHARE_MOUNTS
from harness.preload import preload_library
from harness.project import FERROKEEPER
from harness.relay import MemberRelays
from harness.sandbox import Sandbox
from harness.types import StrPath, Word
from harness.wire import Address

UNKNOWN_USER = 1000660000  # as OpenShift assigns them
X86_64_V2 = "qemu64,+popcnt,+pni,+sse4.1,+sse4.2,+ssse3"
GVISOR = ("runsc", "--network=none", "--ignore-cgroups", "do", "--force-overlay=false")
# Runs the command that follows in a new network namespace, whose loopback interface is down at first.
WITH_LOOPBACK = ["sh", "-c", 'PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$@"', "sh"]


class Environment(NamedTuple):
    set_up: Callable[[Sandbox], Ensemble]  # returns an ensemble that has not started
    needs: tuple[str, ...] = ()
    runner: tuple[str, ...] = ()  # a command under which the whole scenario runs
    warning: str = ""  # what each start says about the file system
    has_state: bool = True


def ordinary(sandbox: Sandbox, **options: Any) -> Ensemble:
    settings = {"autopurge.purgeInterval": 0}
    return sandbox.ensemble(["ferrokeeper"] * 3, settings=settings, start=False, **options)


def wrapped(sandbox: Sandbox, *command: Word) -> Ensemble:
    """The members and the tools run as this command, followed by their arguments."""
    script = sandbox.path / "ferrokeeper"
    script.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
    script.chmod(0o755)
    ensemble = ordinary(sandbox)
    for member in ensemble:
        member.binary = script
    return ensemble


def after_mounts(script: str) -> list[str]:
    return [*UNSHARE_MOUNTS, "sh", "-ec", f'{script}; exec "$@"', "sh"]


def mounted(sandbox: Sandbox, *mount: StrPath) -> Ensemble:
    """The data is on the file system that this command mounts. The output stays outside, and so survives a failure."""
    volume = sandbox.directory("volume")
    run(*mount, volume)
    sandbox.on_close(run, "umount", volume)
    ensemble = ordinary(sandbox)
    for member in ensemble:
        member.data = volume / f"data{member.sid}"
    return ensemble


def formatted(kind: str, sandbox: Sandbox) -> Ensemble:
    image = sandbox.path / "image"
    run("truncate", "--size=1G", image)
    run(f"mkfs.{kind}", "-q", image)
    return mounted(sandbox, "mount", "-o", "loop", image)


def overlay(sandbox: Sandbox) -> Ensemble:
    layers = ",".join(f"{name}={sandbox.directory(name)}" for name in ("lowerdir", "upperdir", "workdir"))
    return mounted(sandbox, "mount", "-t", "overlay", "-o", layers, "overlay")


def fuse(sandbox: Sandbox) -> Ensemble:
    return mounted(sandbox, "bindfs", sandbox.directory("backing"))


def lacking(operation: str, sandbox: Sandbox) -> Ensemble:
    return wrapped(sandbox, "env", f"LD_PRELOAD={preload_library('simple_fs')}", f"FS_LACKS={operation}", FERROKEEPER)


def old_processor(sandbox: Sandbox) -> Ensemble:
    return wrapped(sandbox, "qemu-x86_64", "-cpu", X86_64_V2, FERROKEEPER)


def old_kernel(sandbox: Sandbox) -> Ensemble:
    """The second `env` installs the filter, so that the program's C library never sees a newer call succeed."""
    return wrapped(sandbox, "env", f"LD_PRELOAD={preload_library('old_kernel')}", "env", FERROKEEPER)


def without_proc(sandbox: Sandbox) -> Ensemble:
    return wrapped(sandbox, *after_mounts("mount -t tmpfs none /proc; mount -t tmpfs none /sys"), FERROKEEPER)


def unknown_user(sandbox: Sandbox) -> Ensemble:
    os.umask(0)
    sandbox.path.parent.chmod(0o711)
    sandbox.path.chmod(0o777)
    program = shutil.copy(FERROKEEPER, sandbox.path / "program")
    read_only = after_mounts(f"mount --bind {sandbox.path} {sandbox.path}; mount -o remount,bind,ro /; cd /")
    user = ["setpriv", f"--reuid={UNKNOWN_USER}", f"--regid={UNKNOWN_USER}", "--clear-groups"]
    return wrapped(sandbox, *read_only, *user, "env", "-i", program)


class Ipv6Member(Member):
    @property
    def line(self) -> str:
        return f"server.{self.sid}=[::1]:{self.quorum_port}:{self.election_port};{self.port}"

    @property
    def address(self) -> Address:
        return "::1", self.port

    @property
    def connect_string(self) -> str:
        return f"[::1]:{self.port}"


class Ipv6Ensemble(Ensemble[Ipv6Member]):
    member = Ipv6Member


def ipv6_alone(sandbox: Sandbox) -> Ensemble:
    ensemble = ordinary(sandbox, cls=Ipv6Ensemble)
    run("ip", "-4", "address", "flush", "dev", "lo")
    return ensemble


def proxied(sandbox: Sandbox) -> Ensemble:
    ensemble = ordinary(sandbox)
    MemberRelays(sandbox, ensemble, ensemble[3])
    return ensemble


ENVIRONMENTS = {
    "ext4": Environment(partial(formatted, "ext4"), ("file_systems",)),
    "XFS": Environment(partial(formatted, "xfs"), ("file_systems",)),
    "btrfs": Environment(partial(formatted, "btrfs"), ("file_systems",)),
    "overlay": Environment(overlay, ("root",)),
    "FUSE": Environment(fuse, ("file_systems",)),
    "no hard links": Environment(partial(lacking, "links"), warning="no hard links"),
    "no fsync of directories": Environment(partial(lacking, "directory-sync"), warning="no fsync", has_state=False),
    "no locks": Environment(partial(lacking, "locks"), warning="no flock", has_state=False),
    "x86-64-v2": Environment(old_processor, ("x86_emulator",)),
    "Linux 3.10": Environment(old_kernel),
    "gVisor": Environment(ordinary, ("gvisor",), runner=GVISOR),
    "no /proc or /sys": Environment(without_proc),
    "unknown user, read-only root": Environment(unknown_user, ("root",)),
    "IPv6 alone": Environment(ipv6_alone, ("ipv6",)),
    "proxy between members": Environment(proxied),
}
