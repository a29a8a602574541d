"""Many clients read or write large values at once, on a server with little memory."""

import os
import select
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from random import SystemRandom

import pytest

from harness import wire
from harness.ports import free_port
from harness.session import set_body
from harness.waiting import PATIENCE, eventually
from harness.wire import CHILDREN2, GET, Lost, text
from security.tls.stores import NETTY, client_context, store_settings

SMALL_MEMORY = {"memory.limit": "64m", "maxSessionTimeout": 600_000}
READERS, VALUE_BYTES = 200, 900_000


def ethernet(address, patience):
    """Returns a connection on which the kernel buffers only a small part of a large response.

    The kernel sizes the server's send buffer by the segment size, by the congestion window, and by the packet reordering
    that it remembers for the client's address. So the segments and the receive window are small, and the address is new.
    """
    connection = socket.socket()
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
    connection.bind((".".join(map(str, [127, *SystemRandom().choices(range(1, 255), k=3)])), 0))
    connection.settimeout(patience)
    connection.connect(address)
    return connection


def ethernet_with_tls(address, patience):
    return client_context("bob").wrap_socket(ethernet(address, patience), server_hostname="localhost")


def start_read(sandbox, port, opcode, path, transport=ethernet):
    """Returns a connection whose response has begun to arrive."""
    reader = wire.Connection(port, 600_000, transport=transport)
    sandbox.on_close(reader.drop)
    reader.send(opcode, text(path) + b"\0")
    poll = select.poll()
    poll.register(reader.socket, select.POLLIN)
    assert poll.poll(PATIENCE * 1000)
    return reader


def finish_read(reader):
    error, response = reader.receive(reader.xid)
    assert error == 0
    return response


def evictions(server):
    return int(server.mntr()["memory_output_refusals"])


@pytest.mark.parametrize("tls", [False, pytest.param(True, marks=[pytest.mark.java, pytest.mark.openssl])])
def test_herd_gets_a_large_znode_that_changes_meanwhile(start_server, sandbox, tls):
    port, settings = None, SMALL_MEMORY
    if tls:
        port = free_port()
        secure = {"secureClientPort": port, "secureClientPortAddress": "127.0.0.1"}
        settings = settings | secure | NETTY | store_settings("server.jks", "ca.jks")
    server = start_server(kind="ferrokeeper", settings=settings)
    # The writer is silent during all the handshakes.
    writer, data = server.session(600_000), os.urandom(VALUE_BYTES)
    writer.create("/config", data)

    def start_readers(count):
        transport = ethernet_with_tls if tls else ethernet
        return [start_read(sandbox, port or server.port, GET, "/config", transport) for _ in range(count)]

    # The first readers also load the code for TLS, which takes 20 MB in an emulator.
    herd = start_readers(10)
    before_kib = server.memory_kib()
    herd += start_readers(READERS)
    writer.set("/config", bytes(VALUE_BYTES))

    assert (server.memory_kib() - before_kib) * 1024 < READERS * VALUE_BYTES / 4
    for reader in herd:
        response = finish_read(reader)
        assert response.blob() == data
        assert response.stat().version == 0
    assert evictions(server) == 0


def test_herd_gets_a_large_child_list(start_server, sandbox):
    server = start_server(kind="ferrokeeper", settings=SMALL_MEMORY)
    writer, names = server.session(), [f"{n:02}" * 50_000 for n in range(30)]
    writer.create("/members")
    for name in names:
        writer.create(f"/members/{name}")

    herd = [start_read(sandbox, server.port, CHILDREN2, "/members") for _ in range(50)]
    writer.delete(f"/members/{names[0]}")

    for reader in herd:
        response = finish_read(reader)
        assert sorted(response.text() for _ in range(response.take(">i"))) == names
        assert response.stat().children == len(names)
    assert evictions(server) == 0


def test_clients_that_keep_old_values_alive_are_evicted_oldest_first(start_server, sandbox):
    server = start_server(kind="ferrokeeper", settings=SMALL_MEMORY)
    writer = server.session()
    writer.create("/config", bytes(VALUE_BYTES))
    writer.create("/stable", bytes(VALUE_BYTES))
    bystander = start_read(sandbox, server.port, GET, "/stable")
    readers = []
    for version in range(40):
        readers.append(start_read(sandbox, server.port, GET, "/config"))
        writer.set("/config", bytes([version + 1]) * VALUE_BYTES)

    eventually("an eviction", lambda: evictions(server) > 0)
    host, port = readers[0].socket.getsockname()
    server.wait_log(f"{host}:{port}")
    with pytest.raises(Lost):
        finish_read(readers[0])
    assert finish_read(readers[-1]).blob() == bytes([39]) * VALUE_BYTES
    assert finish_read(bystander).blob() == bytes(VALUE_BYTES)


def test_reader_gets_a_changing_list_that_exceeds_the_account(start_server, sandbox):
    server = start_server(kind="ferrokeeper", settings=SMALL_MEMORY)
    writer, names = server.session(), [f"{n:03}" * 30_000 for n in range(150)]
    writer.create("/queue")
    for name in names:
        writer.create(f"/queue/{name}")
    assert sum(map(len, names)) > int(server.mntr()["memory_output_limit_bytes"])

    reader = start_read(sandbox, server.port, CHILDREN2, "/queue")
    writer.delete(f"/queue/{names[0]}")

    assert finish_read(reader).take(">i") == len(names)
    assert evictions(server) == 0


def start_write(sandbox, server, timeout_ms):
    """Returns a connection that has sent the beginning of a large write, and the rest of that write."""
    writer = wire.Connection(server.port, timeout_ms)
    sandbox.on_close(writer.drop)
    request = wire.blob(struct.pack(">ii", 1, wire.SET) + set_body("/config", bytes(VALUE_BYTES), -1))
    writer.socket.sendall(request[:1000])
    return writer, request[1000:]


def finish_write(writer, rest):
    writer.socket.sendall(rest)
    return writer.receive(1)[0]


def test_herd_of_large_writes_waits_for_memory(start_server, sandbox):
    server = start_server(kind="ferrokeeper", settings=SMALL_MEMORY)
    server.session().create("/config")
    herd = [start_write(sandbox, server, 600_000) for _ in range(50)]
    with ThreadPoolExecutor(len(herd)) as pool:
        assert list(pool.map(lambda write: finish_write(*write), herd)) == [0] * len(herd)
    assert server.mntr()["memory_input_refusals"] == "0"


@pytest.mark.extended
def test_stalled_writers_are_evicted_for_a_waiting_writer_whose_session_survives(start_server, sandbox):
    settings = SMALL_MEMORY | {"tickTime": 500, "minSessionTimeout": 1000}
    server = start_server(kind="ferrokeeper", settings=settings)
    server.session().create("/config")
    fitting = int(server.mntr()["memory_input_limit_bytes"]) // VALUE_BYTES
    stalled = [start_write(sandbox, server, 600_000) for _ in range(fitting)]
    eventually("the reservations", lambda: int(server.mntr()["memory_input_bytes"]) > fitting * VALUE_BYTES)

    # The session timeout is shorter than the wait.
    assert finish_write(*start_write(sandbox, server, 2000)) == 0
    server.wait_log("client does not complete its request")
    assert 0 < int(server.mntr()["memory_input_refusals"]) <= len(stalled)
