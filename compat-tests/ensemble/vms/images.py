"""What the guests boot from: Debian's kernel, an initramfs with the program under test, and a minimal Debian."""

import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

from harness.project import FERROKEEPER, ROOT, cached
from harness.types import StrPath, required

KERNEL_PACKAGE = "linux-image-cloud-amd64"
MODULES = ("virtio_pci", "virtio_blk", "virtio_net", "xfs")
DEBIAN_PACKAGES = ("systemd-sysv", "udev", "sudo", "dnf", "rpm")


def run(*command: StrPath, **options: Any) -> str:
    return subprocess.check_output(command, text=True, **options)


def kernel_files() -> Path:
    """A directory with `vmlinuz`, and with the kernel's modules and BusyBox below `root`."""

    def download(directory: Path) -> None:
        packages, root = directory / "packages", directory / "root"
        run(ROOT / ".ci/apt-install", "kmod")  # This also updates the package lists.
        kernel = required(re.search(r"Depends: (\S+)", run("env", "LC_ALL=C", "apt-cache", "depends", KERNEL_PACKAGE)))[
            1
        ]
        run("apt-get", "download", kernel, "busybox-static", cwd=directory)
        for package in directory.glob("*.deb"):
            run("dpkg-deb", "--extract", package, packages)
            package.unlink()
        version = kernel.removeprefix("linux-image-")
        run("depmod", "--basedir", packages, version)
        needed = run("modprobe", "--dirname", packages, "--set-version", version, "--all", "--show-depends", *MODULES)
        modules = {Path(path).relative_to(packages) for path in re.findall(r"insmod (\S+)", needed)}
        root.mkdir()
        run("cp", "--parents", "bin/busybox", f"lib/modules/{version}/modules.dep", *modules, root, cwd=packages)
        (packages / f"boot/vmlinuz-{version}").rename(directory / "vmlinuz")
        shutil.rmtree(packages)

    return cached("guest-kernel", (KERNEL_PACKAGE, MODULES), download)


def initramfs(directory: Path, packages: Path | None = None) -> Path:
    """Builds an initramfs with this directory of packages, or else with the program under test and its libraries."""
    root, archive = directory / "root", directory / "initramfs"
    shutil.copytree(kernel_files() / "root", root)
    shutil.copy(Path(__file__).with_name("init"), root)
    if packages:
        shutil.copytree(packages, root / "packages")
    else:
        run("strip", "--strip-debug", "-o", root / "bin/ferrokeeper", FERROKEEPER)
        # The guest has no ld.so.cache, and so would not find a newer compiler's libraries in their own directory.
        linked = run("ldd", FERROKEEPER)
        run("cp", "--dereference", "--parents", *re.findall(r"(?m)^\s+(/\S+)", linked), root)
        run("cp", "--dereference", *re.findall(r"=> (/\S+)", linked), root / "lib")
    run("cpio", "--create", "--format=newc", "--quiet", "-O", archive, input=run("find", cwd=root), cwd=root)
    shutil.rmtree(root)
    return archive


def debian() -> Path:
    """A disk image of Debian 12 with systemd, and with RHEL's package manager beside its own."""

    def install(directory: Path) -> None:
        root = directory / "root"
        options = ["--variant=minbase", f"--include={','.join(DEBIAN_PACKAGES)}"]
        run("unshare", "--mount", "debootstrap", *options, "bookworm", root)
        run("mkfs.ext4", "-q", "-d", root, directory / "debian.img", "2G")
        shutil.rmtree(root)

    return cached("guest-debian", DEBIAN_PACKAGES, install) / "debian.img"


def copy(image: Path, to: Path) -> Path:
    run("cp", "--sparse=always", image, to)
    return to
