"""Forwards TCP connections on 127.0.0.1. Each argument is LISTENING_PORT:TARGET_PORT."""

import contextlib
import socket
import sys
import threading


def start(function, *arguments):
    threading.Thread(target=function, args=arguments).start()


def copy(source, target):
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def accept(listener, target_port):
    while True:
        incoming, _ = listener.accept()
        try:
            outgoing = socket.create_connection(("127.0.0.1", target_port))
        except OSError:
            incoming.close()
            continue
        start(copy, incoming, outgoing)
        start(copy, outgoing, incoming)


if __name__ == "__main__":
    for route in sys.argv[1:]:
        port, target_port = map(int, route.split(":"))
        start(accept, socket.create_server(("127.0.0.1", port)), target_port)
    print("ready", flush=True)
    # Python refuses new threads once the main thread has ended.
    threading.Event().wait()
