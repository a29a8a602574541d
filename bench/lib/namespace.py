"""A network of our own. There we may delay packets, and the machine's firewall costs nothing: with rules for NAT or
containers the kernel tracks connections over the loopback interface too. Knows no servers."""

import ctypes
import fcntl
import os
import socket
import struct
from pathlib import Path

CLONE_NEWNET = 0x40000000
SIOCGIFFLAGS, SIOCSIFFLAGS, IFF_UP = 0x8913, 0x8914, 1


def enter():
    """Moves this process, and what it starts from now on, to a network with nothing but the loopback interface.
    Returns whether that was permitted."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNET) != 0:
        print(f"measuring in the machine's network. No namespace: {os.strerror(ctypes.get_errno())}", flush=True)
        return False
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
        form = "16sh14x"
        flags = struct.unpack(form, fcntl.ioctl(s, SIOCGIFFLAGS, struct.pack(form, b"lo", 0)))[1]
        fcntl.ioctl(s, SIOCSIFFLAGS, struct.pack(form, b"lo", flags | IFF_UP))
    # BBR paces by the round-trip times of the past, so a row with delayed links would affect the next one. Reno is the
    # only alternative that every kernel permits here.
    Path("/proc/sys/net/ipv4/tcp_congestion_control").write_text("reno")
    return True
