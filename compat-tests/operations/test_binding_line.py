"""The log line that Testcontainers set-ups wait for. SERVER=java confirms the expectations."""

import socket

import pytest

from harness.ports import free_port


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


CASES = [
    (None, [], "0.0.0.0/0.0.0.0"),
    ("0.0.0.0", [], "/0.0.0.0"),
    ("127.0.0.1", [], "/127.0.0.1"),
    ("localhost", [], "localhost/127.0.0.1"),
]
IPV6_CASES = [
    ("::1", [], "/[0:0:0:0:0:0:0:1]"),
    ("::", [], "/[0:0:0:0:0:0:0:0]"),
    (None, ["-Djava.net.preferIPv6Addresses=true"], "::/[0:0:0:0:0:0:0:0]"),
]


@pytest.mark.parametrize("address, flags, shown", CASES + IPV6_CASES if has_ipv6() else CASES)
def test_client_port_address(sandbox, address, flags, shown):
    server = sandbox.server({"clientPortAddress": address}, flags=flags, start=False).spawn()
    server.wait_log(f"binding to port {shown}:{server.port}\n")


def test_port_in_a_server_line(sandbox):
    server = sandbox.server({"clientPort": None, "clientPortAddress": None}, start=False)
    server.settings["server.1"] = f"127.0.0.1:{free_port()}:{free_port()};{server.port}"
    server.data.mkdir()
    server.write("data/myid", "1")
    server.spawn().wait_log(f"binding to port /0.0.0.0:{server.port}\n")
