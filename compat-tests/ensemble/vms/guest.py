"""A virtual machine with its own kernel, clocks, page cache and disk. QEMU emulates it, so the host needs no KVM."""

import contextlib
import ctypes
import json
import socket
from collections.abc import Generator
from pathlib import Path
from typing import NamedTuple, TextIO

from ensemble.vms import images
from ensemble.vms.disk import Disk
from harness.firewall import run
from harness.sandbox import Sandbox
from harness.types import Json, Process, Word, required
from harness.waiting import PATIENCE, eventually

CLONE_NEWNET = 0x40000000
SUBNET = "10.78.0"
SHELL_PORT = 23
EMULATION_PATIENCE = 5 * PATIENCE
# On a busy host, a guest would measure the rate of the TSC wrongly, and take its timer for broken.
CLOCK_OPTIONS = "tsc=unstable no_timer_check"
# With random addresses, QEMU would translate the libraries anew for each process.
SPEED_OPTIONS = "quiet norandmaps mitigations=off cryptomgr.notests init_on_alloc=0"
KERNEL_OPTIONS = f"console=ttyS0 panic=-1 net.ifnames=0 {CLOCK_OPTIONS} {SPEED_OPTIONS}"


@contextlib.contextmanager
def private_network() -> Generator[None]:
    """Moves this thread into a new network namespace with a bridge. New threads and processes inherit that."""
    libc = ctypes.CDLL(None)
    with open("/proc/thread-self/ns/net") as original:
        assert libc.unshare(CLONE_NEWNET) == 0, "cannot create a network namespace"
        try:
            run("ip", "link", "set", "lo", "up")
            run("ip", "link", "add", "br0", "address", "52:54:00:00:00:fe", "up", "type", "bridge")
            run("ip", "address", "add", f"{SUBNET}.254/24", "dev", "br0")
            yield
        finally:
            assert libc.setns(original.fileno(), CLONE_NEWNET) == 0, "cannot leave the network namespace"


class Snapshot(NamedTuple):
    memory: Path
    disk: Path


class Guest:
    """A machine in the `private_network`, which is off at first. Its second serial port writes to the file `output`."""

    def __init__(
        self, sandbox: Sandbox, number: int, initramfs: Path, file_system: str, root_image: Path | None = None
    ) -> None:
        self.sandbox, self.number, self.initramfs = sandbox, number, initramfs
        self.directory = sandbox.directory(f"guest{number}")
        self.root_image = root_image and images.copy(root_image, self.directory / "root.img")
        self.disk = Disk(self.directory / "data.img", file_system)
        self.output = self.directory / "server.log"
        self.output.touch()
        self.host, self.tap = f"{SUBNET}.{number}", f"tap{number}"
        self.qemu: Process | None = None
        self._monitor: TextIO | None = None
        run("ip", "tuntap", "add", self.tap, "mode", "tap")
        run("ip", "link", "set", self.tap, "master", "br0", "up")

    def __str__(self) -> str:
        return f"guest {self.number} ({self.disk.file_system})"

    # -- power --

    def power_on(self, *options: Word, has_disk: bool = True) -> None:
        """Starts QEMU with these additional options, and does not wait for the boot."""
        ours, monitor = socket.socketpair()
        with ours, monitor, self.disk.connect() as disk:
            fixed = f"""
                qemu-system-x86_64 -accel tcg,tb-size=256 -cpu Nehalem,+rdrand -m 512
                -nodefaults -no-reboot -display none
                -chardev socket,id=monitor,fd={monitor.fileno()} -mon monitor,mode=control
                -chardev file,id=console,path=console.log,append=on -serial chardev:console
                -chardev file,id=output,path={self.output.name},append=on -serial chardev:output
                -netdev tap,id=net,ifname={self.tap},script=no,downscript=no
                -device virtio-net-pci,netdev=net,romfile=,mac=52:54:00:00:00:{self.number:02x}
                -blockdev nbd,node-name=data,server.type=fd,server.str={disk.fileno()}
            """
            command: list[Word] = [*fixed.split()]
            if self.root_image:
                command += ["-blockdev", f"file,node-name=root,filename={self.root_image.name},cache.no-flush=on"]
                command += ["-device", "virtio-blk-pci,drive=root"]
            if has_disk:
                command += ["-device", "virtio-blk-pci,drive=data"]
            command += ["-kernel", images.kernel_files() / "vmlinuz", "-initrd", self.initramfs]
            command += ["-append", f"{KERNEL_OPTIONS} ADDRESS={self.host}", *options]
            self.qemu = self.sandbox.spawn(command, cwd=self.directory, pass_fds=[monitor.fileno(), disk.fileno()])
            ours.settimeout(PATIENCE)
            self._monitor = ours.makefile("rw")
            self.sandbox.on_close(self._monitor.close)
        self._control("qmp_capabilities")

    def wait_booted(self) -> None:
        def has_shell() -> bool | None:
            self.must_run()
            with contextlib.suppress(OSError), socket.create_connection((self.host, SHELL_PORT), 5):
                return True

        eventually(f"{self} to boot", has_shell, EMULATION_PATIENCE, interval=0.2)

    def must_run(self) -> None:
        assert required(self.qemu).poll() is None, f"{self} has crashed"

    def cut_power(self) -> int:
        """Returns the number of unflushed blocks that the disk has lost."""
        self.must_run()
        required(self.qemu).kill()
        required(self.qemu).wait()
        self.qemu = None
        return self.disk.cut_power()

    # -- the hypervisor --

    def attach_disk(self) -> None:
        self._control("device_add", driver="virtio-blk-pci", drive="data")

    def pause(self) -> None:
        """Stops the processor and the clocks, and flushes the disk."""
        self._control("stop")

    def resume(self) -> None:
        self._control("cont")

    def snapshot(self) -> Snapshot:
        """Saves the memory and the disk of the paused guest."""
        memory = self.directory / "snapshot.memory"
        self._control("migrate-set-parameters", **{"max-bandwidth": 1 << 32})
        self._control("migrate", uri=f"exec:cat > {memory.name}")
        self._wait_status("postmigrate")
        return Snapshot(memory, images.copy(self.disk.image, self.directory / "snapshot.img"))

    def revert(self, snapshot: Snapshot) -> None:
        """Lets a guest that is off continue from the snapshot."""
        images.copy(snapshot.disk, self.disk.image)
        self.power_on("-incoming", f"exec:cat {snapshot.memory.name}")
        self._wait_status("paused")
        self.resume()

    def _wait_status(self, status: str) -> None:
        eventually(f"the status {status} of {self}", lambda: self._control("query-status")["status"] == status)

    def _control(self, command: str, **arguments: Json) -> Json:
        """Runs a command of the QEMU Machine Protocol."""
        print(json.dumps({"execute": command, "arguments": arguments, "id": command}), file=self._monitor, flush=True)
        response = next((message for message in map(json.loads, required(self._monitor)) if "id" in message), {})
        assert "return" in response, f"{self}: {command}: {response or 'QEMU has ended'}"
        return response["return"]

    # -- inside the guest --

    def run(self, script: str) -> str:
        """Runs a shell script, in which every command must succeed, and returns its output."""
        with socket.create_connection((self.host, SHELL_PORT), EMULATION_PATIENCE) as shell:
            shell.sendall(f"(set -e\n{script}\n) < /dev/null 2>&1; printf '\\n%s' $?; exit\n".encode())
            output, _, status = shell.makefile(errors="replace").read().rpartition("\n")
        assert status == "0", f"{self}: $ {script}\n{output}\n[exit status {status}]"
        return output.strip()

    def write(self, path: str, text: str) -> None:
        self.run(f"mkdir -p {Path(path).parent}; cat > {path} << 'END'\n{text}\nEND")

    def uptime_s(self) -> float:
        return float(self.run("cat /proc/uptime").split()[0])
