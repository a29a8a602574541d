"""Fuzzes every port. The server must not panic, must keep serving, must close its sockets, and must bound its memory.

SEED               determines the inputs
MALFORMED_INPUTS   how many inputs each port gets (default: 1000)
"""

import collections
import contextlib
import os
import random
import socket
import ssl
import struct

import pytest

from harness import jaas
from harness.authority import Authority
from harness.project import SEED
from harness.waiting import eventually
from harness.wire import Lost
from security import calls, mutate
from security.admin import get
from security.calls import Caller
from security.fuzz_inputs import client_case, election_case, http_case, quorum_case
from security.servers import SASL_PROVIDER, start_standalone

INPUTS = int(os.environ.get("MALFORMED_INPUTS", 1000))
MAX_GROWTH_KIB = 96 << 10
# The allocator keeps memory that was used once, so growth is measured after these inputs.
WARM_UP_CASES = 200
SOCKET_TIMEOUT_S = 20

pytestmark = [pytest.mark.seeded, pytest.mark.timeout(900 + INPUTS // 10)]


# -- sending --


def connect(port):
    return socket.create_connection(("127.0.0.1", port), SOCKET_TIMEOUT_S)


@contextlib.contextmanager
def must_not_hang():
    """The server may end a connection in any way, but must not leave it stuck."""
    try:
        yield
    except TimeoutError:
        pytest.fail("the server neither served nor closed the connection")
    except OSError:
        pass


def finish(rng, sock):
    """Half-closes the connection and reads to its end, or sometimes resets it."""
    if rng.random() < 0.2:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        return
    sock.shutdown(socket.SHUT_WR)
    while sock.recv(65536):
        pass


def send(rng, port, data):
    # Sometimes in two segments, because partial input takes another path through the server.
    cut = rng.randrange(len(data) + 1) if rng.random() < 0.3 else len(data)
    with must_not_hang(), connect(port) as sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for piece in filter(None, (data[:cut], data[cut:])):
            sock.sendall(piece)
        finish(rng, sock)


def send_tls(rng, port, context, data):
    match rng.choice(["corrupt ClientHello", "plaintext", "corrupt record", "corrupt request"]):
        case "corrupt ClientHello":
            hello = ssl.MemoryBIO()
            with contextlib.suppress(ssl.SSLWantReadError):
                context.wrap_bio(ssl.MemoryBIO(), hello).do_handshake()
            send(rng, port, mutate.frame_bytes(rng, hello.read()))
        case "plaintext":
            send(rng, port, data)
        case "corrupt record":
            with must_not_hang(), connect(port) as plain, plain.dup() as raw, context.wrap_socket(plain) as secure:
                secure.sendall(data[:100])
                head = bytes([rng.choice([20, 21, 22, 23, 24, 0]), 3, rng.choice([1, 3, 4])])
                raw.sendall(mutate.frame_bytes(rng, head + struct.pack(">H", 40) + rng.randbytes(40)))
                finish(rng, raw)
        case "corrupt request":
            with must_not_hang(), connect(port) as plain, context.wrap_socket(plain) as secure:
                secure.sendall(data)
                if rng.random() < 0.5:
                    secure.sendall(b"conf")


# -- fuzzing --


def open_files(server):
    return len(os.listdir(f"/proc/{server.process.pid}/fd"))


def fuzz(servers, new_case, deliver, check_serving):
    """Calls `deliver(rng, new_case(rng))` again and again, and then checks each server."""
    rng, recent, count = random.Random(SEED), collections.deque(maxlen=4), 0

    def send_one():
        nonlocal count
        count += 1
        recent.append(new_case(rng))
        # A generator of its own: how much of it `deliver` consumes depends on timing.
        deliver(random.Random(rng.getrandbits(64)), recent[-1])
        for server in servers:
            server.must_run()

    try:
        for _ in range(WARM_UP_CASES):
            send_one()
        before = {server: (server.memory_kib(), open_files(server)) for server in servers}
        for _ in range(INPUTS):
            send_one()
    finally:
        print(f"{count} inputs. The last ones:", *(case[:400].hex() for case in recent), sep="\n")

    for server, (memory_kib, files) in before.items():
        check_serving(server)
        eventually(
            lambda: f"{server} to close its sockets: {open_files(server)} open files, {files} before",
            lambda: open_files(server) <= files + 16,
        )
        assert server.memory_kib() - memory_kib < MAX_GROWTH_KIB, str(server)


def write_and_read(server):
    caller = Caller(server.port)
    caller.request("create", calls.create("/alive"))
    caller.do("setData", calls.set_data("/alive"))
    caller.do("getData", calls.watched("/alive"))
    caller.close()


@pytest.fixture
def fuzz_standalone(sandbox, subtests):
    def check_serving(server):
        write_and_read(server)
        assert get(server, "/commands/ruok").json()["error"] is None
        assert get(server, "/dashboard/api/overview").status == 200

    def run(new_case, deliver, more_settings=None):
        """`deliver` takes the generator, the server and the input."""
        settings = {
            "tickTime": 500,
            "minSessionTimeout": 1000,
            "maxSessionTimeout": 2000,
            "enforceQuota": "true",
            "admin.idleTimeout": 2000,
        }
        flags = [jaas.flag(sandbox.path, Server=jaas.digest(user_bob="secret"))]
        server = start_standalone(sandbox, settings | SASL_PROVIDER | (more_settings or {}), "ferrokeeper", flags=flags)
        # Now, because a mutated request may change the ACL of the root.
        write_and_read(server)
        Caller(server.port).do("create", calls.create("/f"))
        with subtests.test("survives"):
            fuzz([server], new_case, lambda rng, data: deliver(rng, server, data), check_serving)
        with subtests.test("recovers what it logged"):
            assert server.stop() == 0
            write_and_read(server.start())

    return run


def test_client_port(fuzz_standalone):
    fuzz_standalone(client_case, lambda rng, server, data: send(rng, server.port, data))


def test_admin_port(fuzz_standalone):
    fuzz_standalone(http_case, lambda rng, server, data: send(rng, server.admin_port, data))


@pytest.mark.openssl
@pytest.mark.extended
def test_tls_port(sandbox, fuzz_standalone):
    authority = Authority(sandbox)
    store = authority.issue("server", "IP:127.0.0.1")
    settings, context = authority.server_settings(store), authority.client_context(store)
    fuzz_standalone(
        client_case, lambda rng, _, data: send_tls(rng, settings["secureClientPort"], context, data), settings
    )


@pytest.mark.parametrize(
    ("port", "new_case"), [("election_port", election_case), ("quorum_port", quorum_case)], ids=["election", "quorum"]
)
def test_peer_port(start_ensemble, port, new_case):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings={"maxSessionTimeout": 10_000})
    members = list(ensemble)

    def serves(member):
        # Without authentication members trust these inputs, so the last one may still cause an election.
        ensemble.wait_serving()
        with contextlib.suppress(Lost):
            write_and_read(member)
            return True

    fuzz(
        members,
        new_case,
        lambda rng, data: send(rng, getattr(rng.choice(members), port), data),
        lambda member: eventually(f"{member} to accept a write", lambda: serves(member)),
    )
