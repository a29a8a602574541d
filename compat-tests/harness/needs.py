"""What a test can need from the machine. Each need is a marker: `@pytest.mark.java`.

`run` installs the Debian packages of the selected tests' needs. A test whose need is not met is skipped, but a
run that needs Java does not start without it. `run` also builds those of `PROGRAMS` whose markers the selected tests have.
"""

import functools
import glob
import os
import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from harness.project import BINARIES


class Requirement(NamedTuple):
    what: str
    is_met: Callable[[], bool]
    packages: tuple[str, ...] = ()


def program(name: str, *packages: str) -> Requirement:
    path = os.pathsep.join((os.environ["PATH"], "/usr/sbin", "/sbin"))
    return Requirement(name, lambda: shutil.which(name, path=path) is not None, packages)


def file(pattern: str, *packages: str) -> Requirement:
    return Requirement(pattern, lambda: bool(glob.glob(pattern)), packages)


def succeeds(what: str, command: str, *packages: str) -> Requirement:
    return Requirement(what, lambda: subprocess.run(command, shell=True, capture_output=True).returncode == 0, packages)


def version(name: str, oldest: str, command: str) -> Requirement:
    """A program whose Debian package is too old. The command prints its version."""

    def numbers(text: str) -> list[int]:
        return [int(number) for number in re.findall(r"\d+", text)]

    def is_met() -> bool:
        return numbers(subprocess.run(command, shell=True, capture_output=True, text=True).stdout) >= numbers(oldest)

    return Requirement(f"{name} {oldest} or newer", is_met)


# Runs a command in new network, mount and process namespaces, as root there.
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
# Runs a command in a new mount namespace, with the same process id.
UNSHARE_MOUNTS = ["unshare", "--mount"]
if os.getuid() != 0:
    UNSHARE.append("--map-root-user")
    UNSHARE_MOUNTS.append("--map-root-user")

CGROUP_CONTROLLERS = ("cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids", "systemd")
HUGE_PAGES_MODE = "/sys/kernel/mm/transparent_hugepage/enabled"

ROOT = Requirement("root", lambda: os.getuid() == 0)
GO = version("Go", "1.27", "go env GOVERSION")
X86_64 = succeeds("an x86-64 machine", '[ "$(uname -m)" = x86_64 ]')

NEEDS = {
    # Debian 12's JDK and Maven are too old, so `run` installs neither.
    # The JVM prints its warnings to stdout.
    "java": [
        version("JDK", "25", "javac --version | grep '^javac'"),
        version("Maven", "3.10", "mvn --batch-mode --version | grep '^Apache Maven'"),
    ],
    "debian_server": [file("/usr/share/java/zookeeper.jar", "libzookeeper-java")],
    "zkserver_script": [file("/usr/share/zookeeper/bin/zkServer.sh", "zookeeper")],
    "openssl": [program("openssl", "openssl")],
    "curl": [program("curl", "curl")],
    "procps": [program("pkill", "procps")],
    "lsof": [program("lsof", "lsof")],
    "strace": [program("strace", "strace")],
    "tcpdump": [program("tcpdump", "tcpdump"), ROOT],
    "shellcheck": [program("shellcheck", "shellcheck")],
    "go": [GO],
    "node": [version("Node.js", "26", "node --version"), program("npm")],
    "c_client": [file("/usr/include/zookeeper/zookeeper.h", "libzookeeper-mt-dev")],
    "libssl": [file("/usr/include/openssl/ssl.h", "libssl-dev")],
    "chromium": [program("chromium", "chromium", "fonts-dejavu-core")],
    "prometheus": [program("promtool", "prometheus")],
    "node_exporter": [program("prometheus-node-exporter", "prometheus-node-exporter")],
    "rclone": [program("rclone", "rclone")],
    "kerberos": [
        program("kinit", "krb5-user"),
        program("krb5kdc", "krb5-kdc"),
        program("kadmin.local", "krb5-admin-server"),
        program("krb5-config", "libkrb5-dev"),
    ],
    "root": [ROOT],
    "mounts": [succeeds("the right to create a mount namespace", " ".join([*UNSHARE_MOUNTS, "true"]))],
    "tracepoints": [
        succeeds(
            "root, and a kernel with tracepoints for system calls",
            "unshare --mount sh -c 'mount -t tracefs none /mnt && ls /mnt/events/syscalls'",
        ),
    ],
    "namespaces": [
        program("ip", "iproute2"),
        program("iptables-restore", "iptables"),
        succeeds("the right to create namespaces", " ".join([*UNSHARE, "true"])),
    ],
    "ipv6": [succeeds("IPv6 on the loopback interface", "grep -qw lo /proc/net/if_inet6")],
    "huge_pages": [succeeds("transparent huge pages", f"grep -vF '[never]' {HUGE_PAGES_MODE}")],
    "file_systems": [
        ROOT,
        file("/dev/loop-control"),
        file("/dev/fuse"),
        program("mkfs.ext4", "e2fsprogs"),
        program("mkfs.xfs", "xfsprogs"),
        program("mkfs.btrfs", "btrfs-progs"),
        program("bindfs", "bindfs"),
    ],
    "volume_model": [
        ROOT,
        file("/dev/loop-control"),
        file("/dev/fuse"),
        file("/usr/include/fuse3/fuse.h", "libfuse3-dev"),
        program("pkg-config", "pkg-config"),
        program("mkfs.ext4", "e2fsprogs"),
        program("fio", "fio"),
    ],
    "gvisor": [ROOT, program("runsc", "runsc")],
    "x86_emulator": [X86_64, program("qemu-x86_64", "qemu-user")],
    "vms": [
        ROOT,
        X86_64,
        file("/dev/net/tun"),
        program("qemu-system-x86_64", "qemu-system-x86"),
        program("ip", "iproute2"),
        program("cpio", "cpio"),
        program("strip", "binutils"),
        program("mkfs.ext4", "e2fsprogs"),
        program("mkfs.xfs", "xfsprogs"),
    ],
    "nftables": [program("nft", "nftables")],
    "docker": [
        program("dockerd", "docker.io", "iptables"),
        program("ip", "iproute2"),
        program("docker-compose", "docker-compose"),
        program("curl", "curl"),
        program("git", "git"),  # docker/release
        # Debian installs a dynamic busybox with its kernel, and the image needs a static one.
        succeeds("a static busybox", 'found=$(command -v busybox) && ! ldd "$found"', "busybox-static"),
        succeeds("MIT's GSSAPI library", "/sbin/ldconfig -p | grep -q libgssapi_krb5.so.2", "libgssapi-krb5-2"),
        succeeds("root, or a running Docker engine", '[ "$(id -u)" = 0 ] || docker info'),
    ],
    "kubelet": [
        ROOT,
        program("containerd", "containerd"),
        file("/usr/lib/cni/bridge", "containernetworking-plugins"),
        succeeds(
            "cgroup v1, with each controller mounted separately",
            " && ".join(f"grep -q '[:=]{name}:' /proc/self/cgroup" for name in CGROUP_CONTROLLERS),
        ),
    ],
    "debootstrap": [ROOT, program("debootstrap", "debootstrap")],
    "rpm": [program("rpmbuild", "rpm"), program("dnf", "dnf")],
    "sudo": [ROOT, program("sudo", "sudo")],
    "dist": [
        GO,
        program("clang++", "clang", "libclang-dev"),
        program("micromamba"),
    ],
    "aarch64": [program("aarch64-linux-gnu-g++", "g++-aarch64-linux-gnu"), program("qemu-aarch64", "qemu-user")],
    "systemd": [program("systemd-analyze", "systemd")],
    "micromamba": [program("micromamba")],
}


@functools.cache
def unmet(need: str) -> list[Requirement]:
    return [requirement for requirement in NEEDS[need] if not requirement.is_met()]


# The Cargo packages of the programs that only some tests need, by marker. Every run has the server itself.
PROGRAMS = {"differential": "compat-differential", "election_peer": "election-peer", "floor": "floor"}


def built_program(marker: str) -> Path:
    """The path of one of `PROGRAMS`. Fails unless this run has built it, because an earlier run's copy may be stale."""
    package = PROGRAMS[marker]
    if package not in os.environ.get("COMPAT_BUILT", "").split():
        raise AssertionError(f"{package} was not built: give the test the marker `{marker}`, and start it with `run`")
    return BINARIES / package.removeprefix("compat-")
