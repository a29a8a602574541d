"""The limits on large requests, on requests in process, on new sessions, and on file descriptors.

No test depends on a time window. To keep a write in process, a test blocks the server's fsync.
"""

import contextlib
import os
import resource
import socket
import struct
import time
from pathlib import Path

import pytest

from harness.project import KIND
from harness.server import Server
from harness.session import EPHEMERAL
from harness.waiting import eventually
from harness.wire import CLOSE, CREATE, EXISTS, GET, NO_NODE, NODE_EXISTS, PING, SET, Lost, blob, create_body, text

MARSHALLING_ERROR, THROTTLED = -5, -127
HOUR_MS = 3_600_000

LARGE_REQUESTS = {"largeRequestThreshold": 1000, "largeRequestMaxBytes": 5000}
ONE_REQUEST_AT_A_TIME = {"request_throttle_max_requests": 1}
NO_REFILL = {"connection_throttle_fill_time": HOUR_MS}


@pytest.fixture
def start(start_server):
    """Starts a server on which no session expires. `blockable` prepares it for `write_in_process`."""

    def start(settings, kind=KIND, blockable=False):
        server = start_server({"maxSessionTimeout": HOUR_MS} | settings, kind, start=False)
        if blockable:
            # With any delay the sync thread writes the log, and never a thread that serves connections.
            server.settings["flushDelay"] = 1
            server.set_disk_faults()
        return server.start()

    return start


def connect(server, session=None):
    return server.connect(HOUR_MS, session=session)


def try_connect(server, session=None):
    """A connection, or None if the server refuses it."""
    with contextlib.suppress(Lost):
        return connect(server, session)


def metric(server, name):
    return float(server.mntr()[name])


def assert_metric(server, name, expected):
    """A server may count an event after the client has seen it."""
    eventually(f"{name} to reach {expected}", lambda: metric(server, name) >= expected)
    assert metric(server, name) == expected


def assert_closed_without_response(connection):
    with pytest.raises(Lost):
        connection.frame()


def create_of_size(path, size):
    """The body of a create request whose frame has `size` bytes."""
    return create_body(path, bytes(size - 8 - len(create_body(path, b"", 0))), 0)


@contextlib.contextmanager
def write_in_process(server, connection, path, size=100):
    """Keeps a create request in process until the block ends. The request must then succeed."""
    eventually("earlier requests to finish", lambda: metric(server, "outstanding_requests") == 0)
    server.set_disk_faults(slow_ms=HOUR_MS)
    xid = connection.send(CREATE, create_of_size(path, size))
    eventually("the write to be in process", lambda: metric(server, "outstanding_requests") >= 1)
    yield
    server.set_disk_faults()
    assert connection.receive(xid)[0] == 0


def wait_stalled(server):
    """Returns when the throttle has twice found that a request must wait, and so is timing that request."""
    before = metric(server, "request_throttle_wait_count")
    eventually("a request to stall", lambda: metric(server, "request_throttle_wait_count") >= before + 2)


# -- large requests --


def test_large_request_budget(start):
    server = start(LARGE_REQUESTS)
    client = connect(server)
    assert client.call(CREATE, create_of_size("/small", 1000))[0] == 0
    assert client.call(CREATE, create_of_size("/large", 5000))[0] == 0
    # Every request releases its bytes: failed or not, write or read, well-formed or not.
    for _ in range(5):
        assert client.call(CREATE, create_of_size("/large", 4900))[0] == NODE_EXISTS
        assert client.call(SET, text("/large") + blob(bytes(4000)) + struct.pack(">i", -1))[0] == 0
        assert client.call(EXISTS, text("/" + "x" * 4000) + b"\0")[0] == NO_NODE
        assert client.call(CREATE, bytes(range(1, 251)) * 18)[0] == MARSHALLING_ERROR
    assert_metric(server, "large_requests_rejected", 0)

    # The length prefix alone is enough for a rejection.
    client.socket.sendall(struct.pack(">i", 5001))
    assert_closed_without_response(client)
    assert_metric(server, "large_requests_rejected", 1)

    client, other = connect(server), connect(server)
    with pytest.raises(Lost):
        client.call(CREATE, create_of_size("/never", 9000))
    assert other.exists("/never") is None
    assert other.call(CREATE, create_of_size("/next", 5000))[0] == 0
    assert_metric(server, "large_requests_rejected", 2)


def test_large_requests_in_process_share_the_budget(start):
    server = start(LARGE_REQUESTS, blockable=True)
    first, second, reader = connect(server), connect(server), connect(server)
    with write_in_process(server, first, "/first", 3000):
        second.send(CREATE, create_of_size("/second", 3000))
        assert_closed_without_response(second)
    assert reader.exists("/second") is None
    assert first.call(CREATE, create_of_size("/third", 5000))[0] == 0


# -- requests in process --


def test_requests_that_waited_too_long_are_throttled(start):
    server = start(ONE_REQUEST_AT_A_TIME | {"throttled_op_wait_time": 200}, blockable=True)
    writer, other = connect(server), connect(server)
    other.create("/ephemeral", b"", EPHEMERAL)

    def errors_after_waiting(path, client, *requests):
        with write_in_process(server, writer, path):
            # Corked, so that the requests arrive together and all wait equally long.
            client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
            xids = [client.send(*request) for request in requests]
            client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
            wait_stalled(server)
            time.sleep(0.3)  # at least throttled_op_wait_time
        return [client.receive(xid)[0] for xid in xids]

    get, create = (GET, text("/") + b"\0"), (CREATE, create_body("/never", b"", 0))
    assert errors_after_waiting("/a", writer, get, create, (PING,)) == [THROTTLED, THROTTLED, 0]
    assert errors_after_waiting("/b", other, get, (PING,)) == [THROTTLED, 0]
    assert_metric(server, "throttled_ops", 3)
    assert other.exists("/never") is None
    assert errors_after_waiting("/c", other, (CLOSE,)) == [0]
    assert writer.exists("/ephemeral") is None


def send_and_disconnect(client, *requests):
    for request in requests:
        client.send(*request)
    client.drop()


TWO_CREATES = [(CREATE, create_body(path, b"", 0)) for path in ("/first", "/second")]


def test_stale_requests_are_dropped_except_close_session(start):
    server = start(ONE_REQUEST_AT_A_TIME, blockable=True)
    writer, gone, closing = connect(server), connect(server), connect(server)
    closing.create("/ephemeral", b"", EPHEMERAL)
    with write_in_process(server, writer, "/a"):
        send_and_disconnect(gone, *TWO_CREATES)
        assert_metric(server, "stale_requests_dropped", 1)
        send_and_disconnect(closing, (CLOSE,))
        wait_stalled(server)
    eventually("the session to close", lambda: writer.exists("/ephemeral") is None)
    writer.create("/barrier")
    assert (writer.exists("/first"), writer.exists("/second")) == (None, None)
    assert_metric(server, "stale_requests_dropped", 1)


def test_stale_requests_are_kept_if_dropping_is_off(start):
    server = start(ONE_REQUEST_AT_A_TIME | {"request_throttle_drop_stale": "false"}, blockable=True)
    writer, gone, closing = connect(server), connect(server), connect(server)
    closing.create("/ephemeral", b"", EPHEMERAL)
    with write_in_process(server, writer, "/a"):
        send_and_disconnect(gone, *TWO_CREATES)
        send_and_disconnect(closing, (CLOSE,))
        wait_stalled(server)
    eventually("the session to close", lambda: writer.exists("/ephemeral") is None)
    eventually("the stale writes", lambda: writer.exists("/second"))
    assert_metric(server, "stale_requests_dropped", 0)


def test_requests_beyond_the_limit_are_all_answered_in_order(start):
    server = start({"request_throttle_max_requests": 2, "request_throttle_stall_time": 20})
    clients = [connect(server) for _ in range(30)]
    pending = {}
    for number, client in enumerate(clients):
        path = f"/{number}"
        pending[client] = [(client.send(CREATE, create_body(path, b"", 0)), None)]
        for version in range(60):
            data = b"%d" % version
            pending[client] += [
                (client.send(SET, text(path) + blob(data) + struct.pack(">i", version)), None),
                (client.send(GET, text(path) + b"\0"), data),
                (client.send(PING), None),
            ]
    for client in clients:
        for xid, data in pending[client]:
            error, response = client.receive(xid)
            assert error == 0
            assert data is None or response.blob() == data
        client.close()


# -- new sessions --


def test_each_session_takes_a_token(start):
    server = start(NO_REFILL | {"connection_throttle_tokens": 3})
    clients = [connect(server) for _ in range(3)]
    assert try_connect(server) is None
    assert try_connect(server, clients[0].session) is None
    assert_metric(server, "connection_rejected", 2)
    assert_metric(server, "connection_drop_probability", 0)
    for client in clients:
        assert client.call(PING)[0] == 0


def test_tokens_are_refilled(start):
    server = start({"connection_throttle_tokens": 1, "connection_throttle_fill_time": 300})

    def start_of_successful_attempt():
        began = time.monotonic()
        return try_connect(server) and began

    connect(server)
    # The bucket is refilled during the attempt that succeeds, so the next session must wait a whole interval.
    refilled = eventually("a token", start_of_successful_attempt)
    eventually("another token", lambda: try_connect(server))
    assert time.monotonic() - refilled >= 0.3


def test_weighted_tokens(start):
    """The bucket has six tokens. A new session takes three, and a resumed one two."""
    server = start(NO_REFILL | {"connection_throttle_tokens": 2, "connection_throttle_weight_enabled": "true"})
    client = connect(server)
    resumed = connect(server, client.session)
    assert try_connect(server, client.session) is None
    assert try_connect(server) is None
    assert_metric(server, "connection_rejected", 2)
    assert resumed.call(PING)[0] == 0


def test_drop_probability_rises_while_the_bucket_is_empty(start):
    settings = {
        "connection_throttle_tokens": 1,
        "connection_throttle_freeze_time": 0,
        "connection_throttle_drop_increase": 1.0,
    }
    server = start(NO_REFILL | settings)
    connect(server)
    time.sleep(0.01)  # at least the freeze time, on a clock of milliseconds
    assert try_connect(server) is None
    assert_metric(server, "connection_drop_probability", 1)


# -- file descriptors --


def test_soft_descriptor_limit_does_not_limit_clients(start_server):
    """systemd and containerd set a soft limit far below the hard one, and a JVM raises the soft limit."""

    class LimitedServer(Server):
        def command(self):
            return ["prlimit", "--nofile=128:1024", *super().command()]

    server = start_server({"maxSessionTimeout": HOUR_MS}, cls=LimitedServer)
    assert resource.prlimit(server.process.pid, resource.RLIMIT_NOFILE) == (1024, 1024)
    clients = [connect(server) for _ in range(200)]
    assert all(client.exists("/") for client in clients)


def test_clients_cannot_take_the_descriptors_reserved_for_files(start):
    """With a limit of 400, the descriptors from 300 on are reserved; see src/net/src/descriptors.rs."""
    server = start({}, "ferrokeeper")
    resource.prlimit(server.process.pid, resource.RLIMIT_NOFILE, (400, 400))
    writer, clients = connect(server), []

    def connect_until_refused():
        while client := try_connect(server):
            clients.append(client)
        assert 200 < len(clients) < 300
        sockets = [number for number, target in open_descriptors(server).items() if target.startswith("socket:")]
        assert max(sockets) < 300

    connect_until_refused()
    server.wait_log("no file descriptor for a client")

    # Enough to begin a new log file.
    for number in range(120):
        writer.create(f"/{number}", bytes(900_000))
    assert len(list(server.data.glob("version-2/log.*"))) > 1

    # The very next client need not be refused: it may get the descriptor of a file that the server has closed.
    connect_until_refused()
    for client in clients[:10]:
        client.close()
    eventually("a new client to be accepted", lambda: try_connect(server))


@pytest.mark.extended
def test_member_joins_a_leader_whose_ports_are_all_full(start_ensemble):
    """3,328 is the lowest limit with a whole reserve, which has the same size as with a limit of 20,000."""
    limit, reserve = 3328, 832
    own_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (own_limit, own_limit))
    settings = {"maxSessionTimeout": HOUR_MS, "maxClientCnxns": 0, "forceSync": "no"}
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=settings, admin=True)
    leader, follower = ensemble.leader(), ensemble.followers()[0]
    follower.stop()
    resource.prlimit(leader.process.pid, resource.RLIMIT_NOFILE, (limit, limit))

    with contextlib.ExitStack() as stack:
        clients = list(iter(lambda: try_connect(leader), None))
        assert limit - reserve - 100 < len(clients) < limit - reserve
        assert leader.http("GET", "/commands/snapshot", headers={"Authorization": "ip"}).status == 200
        for port in [leader.quorum_port, leader.election_port, leader.admin_port] * 300:
            stack.enter_context(socket.create_connection(("127.0.0.1", port)))
        clients[0].create("/a")

        follower.start()
        assert follower.session().exists("/a")


def open_descriptors(server):
    """What each descriptor of the server refers to, by number."""
    targets = {}
    for link in Path(f"/proc/{server.process.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # just closed
            targets[int(link.name)] = os.readlink(link)
    return targets
