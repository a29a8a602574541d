"""Java's snapshots and logs, written by hand for states that a real server reaches only by chance or after years."""

import struct
import zlib
from collections.abc import Iterable, Sequence
from pathlib import Path

from harness.wire import blob, text

RESERVED = ["", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"]


def znode(
    path: str, data: bytes = b"", czxid: int = 0, cversion: int = 0, pzxid: int = 0, owner: int = 0, acl: int = -1
) -> bytes:
    """A snapshot's record of a znode. The key -1 stands for the open ACL."""
    stat = struct.pack(">qqqqiiiqq", czxid, czxid, 0, 0, 0, cversion, 0, owner, pzxid)
    return text(path) + blob(data) + struct.pack(">q", acl) + stat


def write_java_files(
    data_dir: Path, zxid: int, znodes: Iterable[bytes], transactions: Sequence[tuple[int, bytes]] = ()
) -> None:
    """Writes a snapshot that began at `zxid`, and a log of the later transactions, which are (opcode, record)."""
    directory = data_dir / "version-2"
    directory.mkdir(parents=True)
    snapshot = b"".join([b"ZKSN", struct.pack(">iqii", 2, -1, 0, 0), *map(znode, RESERVED), *znodes, text("/")])
    (directory / f"snapshot.{zxid:x}").write_bytes(snapshot + checksum(snapshot) + text("/"))
    if transactions:
        log = b"ZKLG" + struct.pack(">iq", 2, 0)
        for later_zxid, (opcode, record) in enumerate(transactions, zxid + 1):
            entry = struct.pack(">qiqqi", 1, 1, later_zxid, 0, opcode) + record
            log += checksum(entry) + blob(entry) + b"B"
        (directory / f"log.{zxid + 1:x}").write_bytes(log)


def checksum(content: bytes) -> bytes:
    return struct.pack(">q", zlib.adler32(content))
