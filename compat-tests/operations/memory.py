"""Measures a server's memory."""

from pathlib import Path

from harness.server import Server

MIB = 1 << 20


def heap_bytes(server: Server) -> int:
    """The resident memory without the program's code, which the kernel can drop."""
    status = Path(f"/proc/{server.pid}/status").read_text()
    return int(status.partition("RssAnon:")[2].split()[0]) << 10
