"""A disk with a volatile write cache, which QEMU reaches by the Network Block Device protocol.

Killing QEMU loses only the guest's page cache. This disk also loses what the guest has written, but not flushed.
"""

import contextlib
import enum
import errno
import os
import random
import socket
import struct
import subprocess
import threading
from pathlib import Path

from harness.types import required

SECTOR_BYTES, BLOCK_BYTES, DISK_BYTES = 512, 4096, 4 << 30
MKFS_OPTIONS = {"ext4": ["-E", "lazy_itable_init=0,lazy_journal_init=0"], "xfs": []}

HAS_FLAGS, CAN_FLUSH = 1, 4
OLD_STYLE_GREETING = struct.pack(">8sQQI124x", b"NBDMAGIC", 0x420281861253, DISK_BYTES, HAS_FLAGS | CAN_FLUSH)
REQUEST = struct.Struct(">6xHQQI")  # command, cookie, offset, length
REPLY, REPLY_MAGIC = struct.Struct(">IIQ"), 0x67446698  # magic, error, cookie


class Command(enum.IntEnum):
    READ, WRITE, DISCONNECT, FLUSH = range(4)


class Flushes(enum.Enum):
    """What the disk does with a request to flush its cache."""

    WORK = enum.auto()
    HANG = enum.auto()
    LIE = enum.auto()


class Disk:
    """A freshly formatted disk. Writes go straight to the image, and a power cut takes the unflushed ones back."""

    def __init__(self, image: Path, file_system: str) -> None:
        self.image, self.file_system = image, file_system
        self.flushes = Flushes.WORK
        self.rejected: bytes | None = None  # A write that contains these bytes fails with EIO.
        self.has_hung_flush = False
        self._unflushed: dict[int, bytes] = {}  # offset of a block: its durable content
        self._thread: threading.Thread | None = None
        image.touch()
        os.truncate(image, DISK_BYTES)
        subprocess.run([f"mkfs.{file_system}", "-q", *MKFS_OPTIONS[file_system], image], check=True)

    def connect(self) -> socket.socket:
        """Returns a socket for QEMU, and serves it until it is closed."""
        ours, theirs = socket.socketpair()
        self._thread = threading.Thread(target=self._serve, args=[ours], daemon=True)
        self._thread.start()
        return theirs

    def cut_power(self) -> int:
        """Drops or tears some of the unflushed blocks, and returns how many. QEMU must have ended.

        A disk that lies drops all of them, because its file system would not survive anything else.
        """
        required(self._thread).join()
        lost = list(self._unflushed.items())
        if lost and self.flushes != Flushes.LIE:
            lost = [maybe_torn(*block) for block in random.sample(lost, random.randint(1, len(lost)))]
        with open(self.image, "r+b") as image:
            for offset, durable in lost:
                os.pwrite(image.fileno(), durable, offset)
        self.flushes, self.has_hung_flush, self._unflushed = Flushes.WORK, False, {}
        return len(lost)

    def _serve(self, connection: socket.socket) -> None:
        with connection, open(self.image, "r+b") as image, contextlib.suppress(ConnectionError):
            connection.sendall(OLD_STYLE_GREETING)
            while True:
                command, cookie, offset, length = REQUEST.unpack(receive(connection, REQUEST.size))
                error, data = 0, b""
                match Command(command):
                    case Command.READ:
                        data = os.pread(image.fileno(), length, offset)
                    case Command.WRITE:
                        error = self._write(image.fileno(), offset, receive(connection, length))
                    case Command.FLUSH if self.flushes == Flushes.WORK:
                        self._unflushed.clear()
                    case Command.FLUSH if self.flushes == Flushes.HANG and self._unflushed:
                        self.has_hung_flush = True
                        continue
                    case Command.DISCONNECT:
                        return
                connection.sendall(REPLY.pack(REPLY_MAGIC, error, cookie) + data)

    def _write(self, image: int, offset: int, data: bytes | bytearray) -> int:
        if (rejected := self.rejected) and rejected in data:
            return errno.EIO
        for block in range(offset - offset % BLOCK_BYTES, offset + len(data), BLOCK_BYTES):
            self._unflushed.setdefault(block, os.pread(image, BLOCK_BYTES, block))
        os.pwrite(image, data, offset)
        return 0


def maybe_torn(offset: int, durable: bytes) -> tuple[int, bytes]:
    """The part of a block that keeps its old content: all of it, or only its last sectors."""
    written = random.choice([0, random.randrange(0, BLOCK_BYTES, SECTOR_BYTES)])
    return offset + written, durable[written:]


def receive(connection: socket.socket, length: int) -> bytearray:
    data = bytearray()
    while len(data) < length:
        if not (part := connection.recv(length - len(data))):
            raise ConnectionError("QEMU has ended")
        data += part
    return data
