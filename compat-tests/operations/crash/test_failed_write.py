"""A write that has failed with EIO stays in the page cache, where it looks as if it were on disk."""

import subprocess

import pytest

from harness.needs import UNSHARE_MOUNTS
from harness.server import EXIT_DISK_FAILED, Server
from harness.wire import Lost

pytestmark = [pytest.mark.extended, pytest.mark.file_systems]

# A loop device fails its writes while its image is immutable, if that image is on ext4.
# The volume has no journal, so that only the log meets the error.
FORMAT = """
mkdir outer volume
mkfs.ext4 -q outer.img 2G
mount -o loop,noinit_itable outer.img outer
mkfs.ext4 -q -O ^has_journal outer/volume.img 1G
"""
MOUNT = "mount -o loop,noinit_itable,noatime,errors=continue outer/volume.img volume"


class ServerOnVolume(Server):
    """A server whose data is on a loop device, in a mount namespace that ends with the sandbox."""

    def __init__(self, *arguments, sandbox):
        super().__init__(*arguments)
        command = [*UNSHARE_MOUNTS, "sh", "-c", "echo ready; exec sleep infinity"]
        holder = sandbox.spawn(command, stdout=subprocess.PIPE)
        with holder.stdout:
            assert holder.stdout.readline() == b"ready\n"
        self.sandbox, self.data = sandbox, sandbox.path / "volume/data"
        self.enter = ["nsenter", f"--target={holder.pid}", "--mount", "--wd"]
        self.shell(FORMAT + MOUNT)

    def command(self):
        return [*self.enter, *super().command()]

    def shell(self, script):
        self.sandbox.run([*self.enter, "sh", "-ec", script])


@pytest.mark.parametrize("backup", ["true", "cp -al volume/data volume/backup"], ids=["plain", "hard-linked"])
def test_writes_after_a_failed_write_survive_a_reboot(sandbox, backup):
    server = sandbox.server(kind="ferrokeeper", cls=ServerOnVolume, sandbox=sandbox)
    client = server.connect()
    client.create("/before")
    server.shell(f"{backup}; sync --file-system volume; chattr +i outer/volume.img")
    with pytest.raises((Lost, OSError)):
        client.create("/failed")
    assert server.wait_exit() == EXIT_DISK_FAILED
    server.shell("chattr -i outer/volume.img")

    client = server.start().connect()
    assert not client.exists("/failed"), "the server shows a write that is only in the page cache"
    client.create("/after")
    server.kill()
    server.shell(f"umount volume; {MOUNT}")

    client = server.start().connect()
    assert client.exists("/before") and client.exists("/after")
