"""What the server reports to systemd, for a unit of Type=notify. The tests take systemd's place at NOTIFY_SOCKET."""

import socket

import pytest

from harness.waiting import PATIENCE


class Systemd:
    def __init__(self, sandbox):
        self.path = str(sandbox.path / "notify")
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        sandbox.on_close(self.socket.close)
        self.socket.bind(self.path)
        self.socket.settimeout(PATIENCE)

    def supervise(self, server):
        server.env["NOTIFY_SOCKET"] = self.path
        return server.spawn()

    def receive(self):
        return dict(line.split("=", 1) for line in self.socket.recv(4096).decode().splitlines())

    def wait_for(self, key, text=""):
        while key not in (message := self.receive()) or text not in message[key]:
            pass
        return message


@pytest.fixture
def systemd(sandbox):
    return Systemd(sandbox)


def test_loading_ready_stopping(sandbox, systemd):
    server = systemd.supervise(sandbox.server(kind="ferrokeeper", start=False))
    assert systemd.receive() == {"STATUS": "loading the data", "EXTEND_TIMEOUT_USEC": "90000000"}
    assert systemd.wait_for("READY")["STATUS"].startswith("serving (standalone)")
    # No retry: units that start after this one find the port open.
    socket.create_connection(("127.0.0.1", server.port), PATIENCE).close()
    server.process.terminate()
    systemd.wait_for("STOPPING")
    assert server.wait_exit() == 0


@pytest.mark.extended
def test_first_member_is_ready_without_a_quorum(sandbox, systemd):
    first, second, _ = sandbox.ensemble(["ferrokeeper"] * 3, start=False)
    systemd.supervise(first)
    assert "no quorum" in systemd.wait_for("READY")["STATUS"]
    systemd.wait_for("STATUS", "alarms: no_quorum")
    second.spawn()
    systemd.wait_for("STATUS", "serving (")


def test_server_that_cannot_listen_is_never_ready(sandbox, systemd):
    other = sandbox.server(kind="ferrokeeper")
    server = systemd.supervise(sandbox.server(kind="ferrokeeper", start=False, port=other.port))
    systemd.socket.settimeout(0.1)
    while True:
        has_exited = not server.running()
        try:
            assert "READY" not in systemd.receive()
        except TimeoutError:
            if has_exited:
                break
    assert server.wait_exit() != 0
