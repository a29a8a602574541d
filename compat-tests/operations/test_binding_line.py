"""The log line that Testcontainers set-ups wait for. SERVER=java confirms the expectations."""

import pytest

CASES = [
    (None, [], "0.0.0.0/0.0.0.0"),
    ("127.0.0.1", [], "/127.0.0.1"),
    ("localhost", [], "localhost/127.0.0.1"),
]
IPV6_CASES = [
    ("::1", [], "/[0:0:0:0:0:0:0:1]"),
    ("::", [], "/[0:0:0:0:0:0:0:0]"),
    (None, ["-Djava.net.preferIPv6Addresses=true"], "::/[0:0:0:0:0:0:0:0]"),
]


@pytest.mark.parametrize(
    "address, flags, shown", [*CASES, *(pytest.param(*case, marks=pytest.mark.ipv6) for case in IPV6_CASES)]
)
def test_client_port_address(sandbox, address, flags, shown):
    server = sandbox.server({"clientPortAddress": address}, flags=flags, start=False).spawn()
    server.wait_log(f"binding to port {shown}:{server.port}\n")
