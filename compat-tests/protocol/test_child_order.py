"""Short lists of children have Java's order."""

import pytest

from harness.wire import CHILDREN2, text

NAMES = [*"zebra one two three Aa BB é 日本 a q A test".split(), *(f"lock-{number:010}" for number in range(12))]


def listing(connection):
    error, reply = connection.call(CHILDREN2, text("/parent") + b"\0")
    assert error == 0
    return [reply.text() for _ in range(reply.take(">i"))]


@pytest.mark.java
def test_order_is_javas_and_survives_a_restart(start_server):
    server = start_server(kind="ferrokeeper")
    ours, java = server.connect(), start_server(kind="java").connect()
    for path in ("/parent", *(f"/parent/{name}" for name in NAMES)):
        ours.create(path)
        java.create(path)
        expected = listing(java)
        assert listing(ours) == expected
    server.stop()
    assert listing(server.start().connect()) == expected
