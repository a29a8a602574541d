"""Delays the packets between the members of a running cluster. Needs iptables and a network namespace of our own.

Unlike a proxy, a packet filter is not in the path of the other rows, so the same warm servers can run all rows.
"""

import contextlib
import os
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from servers import Failed, cpu_seconds

from ensemble.faults.network import delay_program
from harness.ports import free_port

PROBE_INTERVAL_SECONDS = 0.05
AUTOCORKING = Path("/proc/sys/net/ipv4/tcp_autocorking")


def with_delay(cluster, delay_ms, run):
    """The result of `run()`, with the one-way delay that a probe measured meanwhile and the cost of delaying."""
    probe_port, is_done = free_port(), threading.Event()
    ports = [port for member in cluster.members for port in (member.quorum_port, member.election_port)]
    with delayed([probe_port, *ports], delay_ms) as delayer, ThreadPoolExecutor() as pool:
        stat = f"/proc/{delayer.pid}/stat"
        begun, cpu_before = time.monotonic(), cpu_seconds(stat)
        probed = pool.submit(probe, probe_port, is_done)
        try:
            result = run()
        finally:
            is_done.set()
        cores = (cpu_seconds(stat) - cpu_before) / (time.monotonic() - begun)
    if probed.result() < delay_ms:
        raise Failed("the delay of the links had no effect")
    return result | {"delay_ms": delay_ms, "probed_ms": round(probed.result(), 3), "delayer_cores": round(cores, 3)}


@contextlib.contextmanager
def delayed(ports, delay_ms):
    """Delays the packets from and to these ports. Yields the process that releases the packets."""
    command = [delay_program(), str(delay_ms), "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as delayer, contextlib.ExitStack() as undo:
        undo.callback(delayer.kill)
        if delayer.stdout.readline() != "ready\n":
            raise Failed("cannot delay packets: the kernel has no NFQUEUE")
        # Otherwise a server that keeps the cores busy would get longer delays. The probe shows whether it does.
        with contextlib.suppress(PermissionError):
            os.sched_setscheduler(delayer.pid, os.SCHED_FIFO, os.sched_param(1))
        # TCP takes a queued packet for one that has not left the machine, and would hold back the next small write for
        # a whole delay. On a real link the packet is gone within microseconds.
        undo.callback(AUTOCORKING.write_text, AUTOCORKING.read_text())
        AUTOCORKING.write_text("0")
        # The kernel drops the packets that are still queued when the process ends.
        undo.callback(time.sleep, 2 * delay_ms / 1000)
        set_rules(f"-A OUTPUT -p tcp --{end} {port} -j NFQUEUE" for port in ports for end in ("sport", "dport"))
        undo.callback(set_rules, [])
        yield delayer


def set_rules(rules):
    subprocess.run(["iptables-restore"], input="\n".join(["*filter", *rules, "COMMIT", ""]), text=True, check=True)


def probe(port, is_done):
    """The median time in ms that a byte takes through a connection to this port, in either direction."""
    address, samples = ("127.0.0.1", port), []
    with socket.create_server(address) as listener, socket.create_connection(address) as sender:
        with listener.accept()[0] as receiver:
            while not samples or not is_done.wait(PROBE_INTERVAL_SECONDS):
                sent = time.monotonic()
                sender.sendall(b"x")
                receiver.recv(1)
                samples.append(1000 * (time.monotonic() - sent))
                sender, receiver = receiver, sender
    return median(samples)
