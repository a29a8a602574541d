"""with_dns.py [--stale] COMMAND ...: runs a command beside a server, and a name server that has its SRV record.

The record's name is zk.test, and `test` is the search domain. With --stale the first response names a closed port.
Must be the first process of new network, mount and PID namespaces, so that all other processes end with this one.
"""

import itertools
import os
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import NoReturn

from harness.project import FERROKEEPER
from harness.server import Server
from harness.types import StrPath

PORT = 2999
SRV = 33
QUESTION = b"\2zk\4test\0" + struct.pack(">2H", SRV, 1)
NO_ERROR, NXDOMAIN = 0x8180, 0x8183


class ServerWithoutConfig(Server):
    def command(self) -> list[StrPath]:
        return [FERROKEEPER, "server", str(self.port), self.data]


def serve_dns(listener: socket.socket, ports: Iterator[int]) -> NoReturn:
    while True:
        query, sender = listener.recvfrom(512)
        question = query[12 : query.index(0, 12) + 5]
        flags, records = NXDOMAIN, []
        if question == QUESTION:
            data = struct.pack(">3H", 0, 0, next(ports)) + b"\x09localhost\0"
            flags, records = NO_ERROR, [struct.pack(">3HIH", 0xC00C, SRV, 1, 0, len(data)) + data]
        header = query[:2] + struct.pack(">3H4x", flags, 1, len(records))
        listener.sendto(header + question + b"".join(records), sender)


def main(command: list[str]) -> None:
    assert os.getpid() == 1, "needs namespaces of its own"
    ports = itertools.repeat(PORT)
    if command[0] == "--stale":
        command, ports = command[1:], itertools.chain([1], ports)
    Path("resolv.conf").write_text("nameserver 127.0.0.1\nsearch test\n")
    subprocess.run("ip link set lo up && mount --bind resolv.conf /etc/resolv.conf", shell=True, check=True)
    listener = socket.socket(type=socket.SOCK_DGRAM)
    listener.bind(("127.0.0.1", 53))
    threading.Thread(target=serve_dns, args=[listener, ports], daemon=True).start()
    ServerWithoutConfig(Path.cwd() / "server", "ferrokeeper", port=PORT).start()
    subprocess.run(command)


if __name__ == "__main__":
    main(sys.argv[1:])
