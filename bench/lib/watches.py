"""Many sessions of one server watch the same znodes."""

import contextlib
import re
import socket
import struct
import time

from servers import Failed

# The sessions send no pings.
TIMEOUT_MS = 3_600_000
SETTINGS = [f"maxSessionTimeout={TIMEOUT_MS}"]
CONNECT = struct.pack(">iqiqi16sb", 0, 0, TIMEOUT_MS, 0, 16, b"", 0)
CREATE, SET_WATCHES = 1, 101
# So many requests are outstanding, each on its own connection.
WINDOW = 20


def measure(cluster, sessions, paths):
    (server,) = cluster.members
    names = [string(f"/externalview-of-a-table-with-a-long-name-{number:06}") for number in range(paths)]
    with contextlib.ExitStack() as stack:

        def connect(count):
            return [stack.enter_context(socket.create_connection(("127.0.0.1", server.port), 60)) for _ in range(count)]

        (creator,) = connect(1)
        exchange([creator], CONNECT)
        acl = struct.pack(">ii", 1, 31) + string("world") + string("anyone")
        for name in names:
            zxid = request([creator], CREATE, name + string("") + acl + struct.pack(">i", 0))
        rss_of_tree = server.rss_bytes()
        windows = []
        for first in range(0, sessions, WINDOW):
            windows.append(connect(min(WINDOW, sessions - first)))
            exchange(windows[-1], CONNECT)
        rss_of_sessions = server.rss_bytes()
        begun = time.monotonic()
        body = struct.pack(">qi", zxid, paths) + b"".join(names) + struct.pack(">ii", 0, 0)
        for window in windows:
            request(window, SET_WATCHES, body)
        seconds = time.monotonic() - begun
        counted = re.search(r"zk_watch_count\s+(\d+)", server.ask("mntr"))
        if (watches := int(counted[1]) if counted else 0) != sessions * paths:
            raise Failed(f"the server counts {watches:,} watches of {sessions * paths:,}")
        return {
            "sessions": sessions,
            "paths": paths,
            "seconds": round(seconds, 3),
            "peak_rss_bytes": server.rss_bytes("VmHWM"),
            "session_bytes": round((rss_of_sessions - rss_of_tree) / sessions),
            "watch_bytes": round((server.rss_bytes() - rss_of_sessions) / watches, 2),
        }


def string(text):
    return struct.pack(">i", len(text)) + text.encode()


def request(connections, op, body):
    """Sends the request on each connection, and returns the zxid of the last response."""
    for response in exchange(connections, struct.pack(">ii", 1, op) + body):
        _, zxid, error = struct.unpack_from(">iqi", response)
        if error:
            raise Failed(f"operation {op} failed with error {error}")
    return zxid


def exchange(connections, frame):
    for connection in connections:
        connection.sendall(struct.pack(">i", len(frame)) + frame)
    return [receive(connection, int.from_bytes(receive(connection, 4), "big")) for connection in connections]


def receive(connection, length):
    data = b""
    while len(data) < length:
        if not (more := connection.recv(length - len(data))):
            raise Failed("the server closed a connection")
        data += more
    return data
