"""Forwards TCP connections on 127.0.0.1. Each argument is LISTENING_PORT:TARGET_PORT.

Each line of input is a method of `Link` and listening ports. The method is called for the connections that those ports
have accepted so far, and then the line is echoed.
"""

import collections
import contextlib
import socket
import sys
import threading


def start(function, *arguments):
    threading.Thread(target=function, args=arguments).start()


class Link:
    def __init__(self, incoming, outgoing):
        self.incoming, self.outgoing, self.is_released = incoming, outgoing, threading.Event()
        self.release()

    def hold(self):
        """Keeps back what the side that connected sends."""
        self.is_released.clear()

    def release(self):
        self.is_released.set()

    def close(self):
        for end in (self.outgoing, self.incoming):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def copy(self, source, target):
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if source is self.incoming:
                    self.is_released.wait()
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def accept(listener, target_port, links):
    while True:
        incoming, _ = listener.accept()
        try:
            outgoing = socket.create_connection(("127.0.0.1", target_port))
        except OSError:
            incoming.close()
            continue
        links.append(link := Link(incoming, outgoing))
        start(link.copy, incoming, outgoing)
        start(link.copy, outgoing, incoming)


if __name__ == "__main__":
    links = collections.defaultdict(list)
    for route in sys.argv[1:]:
        port, target_port = map(int, route.split(":"))
        start(accept, socket.create_server(("127.0.0.1", port)), target_port, links[port])
    print("ready", flush=True)
    for line in sys.stdin:
        method, *ports = line.split()
        for link in [link for port in ports for link in links[int(port)]]:
            getattr(link, method)()
        print(line, end="", flush=True)
