"""A way to the server that notes what is asked, and what is answered that no client should see."""

import collections
import socket
import struct
import threading

# What a server says that does not know, or cannot read, what it is asked.
BROKEN = (-5, -6)


def shut(end):
    try:
        end.shutdown(socket.SHUT_RDWR)
    except OSError:
        pass


class Relay:
    def __init__(self, to):
        self.to, self.asked, self.broken, self.sockets = to, collections.Counter(), [], []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def turn_to(self, port):
        """Clients lose their connections, and find another server. What was asked before is forgotten."""
        self.to = port
        ended, self.sockets = self.sockets, []
        for end in ended:
            shut(end)
        self.asked = collections.Counter()

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            try:
                server = socket.create_connection(("127.0.0.1", self.to))
            except OSError:
                client.close()
                continue
            self.sockets += [client, server]
            for source, target, note in ((client, server, self.request), (server, client, self.answer)):
                threading.Thread(target=self.pump, args=(source, target, note), daemon=True).start()

    def pump(self, source, target, note):
        unread, is_first = b"", True
        try:
            while data := source.recv(1 << 16):
                unread += data
                while len(unread) >= 4 and len(unread) >= (end := 4 + struct.unpack_from(">i", unread)[0]):
                    if not is_first:
                        note(unread[4:end])
                    unread, is_first = unread[end:], False
                target.sendall(data)
        except OSError:
            pass
        shut(source)
        shut(target)

    def request(self, frame):
        """Of a multi and a multiRead, their first part as well."""
        _, op = struct.unpack_from(">ii", frame)
        self.asked[op] += 1
        if op in (14, 22):
            self.asked[op, struct.unpack_from(">i", frame, 8)[0]] += 1

    def answer(self, frame):
        xid, _, error = struct.unpack_from(">iqi", frame)
        if error in BROKEN:
            self.broken.append((xid, error))
