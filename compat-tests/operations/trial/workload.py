"""Random requests of most kinds on a few znodes, so that clients conflict and fire each other's watches."""

import contextlib
import random
import struct
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from harness import wire
from harness.server import Server
from harness.wire import Request, blob, create_body, text

GET_ACL, SET_ACL, CHILDREN, SYNC, REMOVE_WATCHES, MULTI_READ = 6, 7, 8, 9, 18, 22
AUTH, SET_WATCHES, EPHEMERALS, COUNT, ADD_WATCH = 100, 101, 103, 104, 106
PATHS = [f"/{parent}{child}" for parent in "abc" for child in ("", "/x", "/y")]
OWNER_ACL = struct.pack(">ii", 1, 31) + text("auth") + text("")
PASSWORD = "hunter2"


def number(value: int) -> bytes:
    return struct.pack(">i", value)


def multi(*operations: Request) -> bytes:
    parts = (struct.pack(">i?i", op, False, -1) + body for op, body in operations)
    return b"".join(parts) + struct.pack(">i?i", -1, True, -1)


def response(connection: wire.Connection) -> bytes:
    """The next frame that is not a watch event."""
    while (frame := connection.frame()).startswith(number(-1)):
        pass
    return frame


def log_in(connection: wire.Connection, user: str) -> None:
    connection.send(AUTH, number(0) + text("digest") + text(f"{user}:{PASSWORD}"))
    response(connection)


def random_write(rng: random.Random) -> Request:
    path = rng.choice(PATHS)
    data = rng.randbytes(100_000 if rng.random() < 0.01 else rng.randrange(40))
    version = number(rng.choice([-1, -1, 1]))
    flags = rng.randrange(4) if path.count("/") > 1 else 0
    return rng.choice(
        [
            (wire.CREATE, create_body(path, data, flags)),
            (wire.SET, text(path) + blob(data) + version),
            (wire.DELETE, text(path) + version),
        ]
    )


def random_request(rng: random.Random, is_basic: bool) -> Request:
    path = text(rng.choice(PATHS))
    watched = path + rng.choice([b"\0", b"\1"])
    requests = [
        *(random_write(rng) for _ in range(4)),
        *((op, watched) for op in (wire.GET, wire.EXISTS, CHILDREN, wire.CHILDREN2)),
        *((op, path) for op in (GET_ACL, SYNC)),
        (wire.MULTI, multi(random_write(rng), (wire.CHECK, path + number(-1)), random_write(rng))),
        (SET_WATCHES, bytes(8) + (number(1) + path) * 3),
        (wire.PING, b""),
    ]
    since_3_6 = [
        (wire.CREATE2, create_body(rng.choice(PATHS), b"", 0)),
        (SET_ACL, path + rng.choice([OWNER_ACL, *[wire.OPEN_ACL] * 5]) + number(-1)),
        (MULTI_READ, multi((wire.GET, path + b"\0"), (CHILDREN, path + b"\0"))),
        (ADD_WATCH, path + number(rng.randrange(2))),
        (REMOVE_WATCHES, path + number(3)),
        *((op, path) for op in (EPHEMERALS, COUNT)),
    ]
    return rng.choice(requests if is_basic else requests + since_3_6)


def run(servers: Sequence[Server], batches: int, is_basic: bool = False) -> None:
    """Runs two clients at each server, which pipeline batches of five requests until they lose the connection."""

    def client(server: Server, seed: float) -> None:
        rng = random.Random(seed)
        with contextlib.suppress(wire.Lost):
            connection = server.connect()
            for user in rng.sample(["ann", "bob", "eve"], rng.randrange(3)):
                log_in(connection, user)
            for _ in range(batches):
                for _ in [connection.send(*random_request(rng, is_basic)) for _ in range(5)]:
                    response(connection)
            connection.send(wire.CLOSE)
            response(connection)

    with ThreadPoolExecutor(2 * len(servers)) as pool:
        for future in [pool.submit(client, server, random.random()) for server in [*servers] * 2]:
            future.result()
