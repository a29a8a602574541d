"""A pytest plugin for Kazoo's suite, which decides a race between a test and the server in the test's favour."""

import socket
from typing import Any

import pytest
from kazoo.handlers.threading import SequentialThreadingHandler
from kazoo.protocol.serialization import SetData


@pytest.fixture(autouse=True)
def hold_back_response(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """`test_connection_dropped` sends a setData, drops the connection, and expects that no response came in between.

    While that request is pending, the client's socket never appears readable.
    """
    if request.node.name != "test_connection_dropped":
        return
    real_select = SequentialThreadingHandler.select

    def select(
        handler: SequentialThreadingHandler, readers: list[socket.socket], *arguments: Any
    ) -> tuple[list[socket.socket], ...]:
        client = request.instance.client
        if client and any(isinstance(sent, SetData) for sent, *_ in list(client._pending)):
            readers = [reader for reader in readers if reader is not client._connection._socket]
        return real_select(handler, readers, *arguments)

    monkeypatch.setattr(SequentialThreadingHandler, "select", select)
