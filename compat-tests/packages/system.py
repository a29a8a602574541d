"""A disposable copy of this machine, into which packages are installed."""

import shutil
import subprocess
from pathlib import Path
from typing import Self, Unpack

from harness.sandbox import RunOptions, Sandbox
from harness.types import Completed, Word, required

# The upper layer is a tmpfs because it cannot be on an overlay, and the machine's own root may be one.
MOUNT_OVERLAY = """
mount -t tmpfs tmpfs "$1"
cd "$1"
mkdir upper work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
mount -t proc proc root/proc
mount --rbind /dev root/dev
# The crash log and its library: see harness/crashes.py.
mount --bind -o X-mount.mkdir "${HARNESS_CRASH_LOG%/*}" "root${HARNESS_CRASH_LOG%/*}"
exec chroot root sh -c 'echo mounted; exec sleep infinity'
"""


class System:
    """An overlay of the root directory. Its mounts are private to a namespace that ends with the sandbox.

    An isolated system also has its own network, and its own processes, which all end with the sandbox.
    """

    def __init__(self, sandbox: Sandbox, is_isolated: bool = False) -> None:
        self.sandbox = sandbox
        namespaces = ["--mount", "--net", "--pid"] if is_isolated else ["--mount"]
        fork = ["--fork", "--kill-child"] if is_isolated else []
        command = ["unshare", *namespaces, *fork, "sh", "-ec", MOUNT_OVERLAY, "sh", sandbox.directory("overlay")]
        holder = sandbox.spawn(command, stdout=subprocess.PIPE)
        with required(holder.stdout) as output:
            assert output.readline() == b"mounted\n", sandbox.log_tails()
        self.pid = int(sandbox.run(["pgrep", "--parent", holder.pid]).stdout) if is_isolated else holder.pid
        self.root = Path(f"/proc/{self.pid}/root")
        self.enter = ["nsenter", f"--target={self.pid}", *namespaces, "--root", "--wd"]

    def path(self, name: str) -> Path:
        return self.root / name.lstrip("/")

    def run(self, *command: Word, **options: Unpack[RunOptions]) -> Completed:
        environment = {"DEBIAN_FRONTEND": "noninteractive", "PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "FERROKEEPER": ""}
        return self.sandbox.run([*self.enter, *command], env=environment, **options)

    def output(self, *command: Word) -> str:
        return self.run(*command).stdout.strip()

    def install(self, package: Path) -> Self:
        shutil.copyfile(package, self.path("/ferrokeeper.deb"))
        # Without triggers, because man-db takes seconds to rebuild its index.
        self.run("dpkg", "--no-triggers", "--force-depends", "--install", "/ferrokeeper.deb")
        return self
