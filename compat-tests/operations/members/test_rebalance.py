"""`ferrokeeper ensemble rebalance`, with sessions that reconnect as Java's and Go's clients do."""

import collections
import contextlib
import json
import random
import select
import threading

import pytest

from harness.session import EPHEMERAL, Session
from harness.waiting import PATIENCE, eventually
from operations.members.tool import Tool

TIMEOUT_MS = 600_000
SETTINGS = {"maxSessionTimeout": TIMEOUT_MS, "maxClientCnxns": 0}


def connect(count, server, others):
    """Sessions at `server`, each of which goes round-robin through its own order of the addresses."""
    sessions, rng = [], random.Random(count)
    for _ in range(count):
        ports = [server.port, *(other.port for other in rng.sample(others, len(others)))]
        session = Session(ports.copy, TIMEOUT_MS)
        session.read_timeout_s = PATIENCE
        session.connect()
        sessions.append(session)
    return sessions


@contextlib.contextmanager
def reconnecting(sessions):
    """Resumes each session whose connection is closed. Afterwards, all sessions must be alive."""
    stop = threading.Event()

    def run():
        while not stop.is_set():
            by_descriptor = {session.connection.socket.fileno(): session for session in sessions}
            poll = select.poll()
            for descriptor in by_descriptor:
                poll.register(descriptor, select.POLLIN)
            for descriptor, _ in poll.poll(100):
                by_descriptor[descriptor].lose()
                by_descriptor[descriptor].connect()

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    for session in sessions:
        assert session.exists("/")


def moved(sessions):
    return sum(session.reconnects > 0 for session in sessions)


def assert_even(sessions, servers):
    counts = collections.Counter(session.port for session in sessions)
    mean = len(sessions) / len(servers)
    assert all(abs(counts[server.port] - mean) <= mean / 10 for server in servers), counts


@pytest.mark.extended
def test_clients_spread_out(sandbox):
    ensemble = sandbox.ensemble(settings=SETTINGS)
    full, half, empty = ensemble
    tool = Tool(sandbox, empty)
    plain = connect(60, full, [half, empty])
    owners = connect(130, full, [half, empty])
    settled = connect(100, half, [full, empty])
    tied = connect(10, full, [])
    for number, session in enumerate(owners):
        session.create(f"/owned{number}", flags=EPHEMERAL)
    sessions = plain + owners + settled + tied

    with reconnecting(sessions):
        shown = tool.succeeds().stdout
        assert shown.startswith("HEALTHY") and "note  clients: uneven, from 0 to 200 per member" in shown
        Tool(sandbox, empty, auth=None).refuses("right to write /zookeeper/config", "rebalance")
        assert moved(sessions) == 0
        tool.refuses("see --with-ephemerals", "rebalance", "--over", "1s")
    assert (moved(plain), moved(owners)) == (60, 0)
    # Clients that pass through a full member do not displace its own.
    assert moved(settled) <= 10

    with reconnecting(sessions):
        result = json.loads(tool.succeeds("rebalance", "--over", "1s", "--with-ephemerals", "--output", "json").stdout)
        assert "uneven" not in tool.succeeds().stdout
    assert_even(sessions, [full, half, empty])
    assert [member["id"] for member in result["members"]] == [1, 2, 3]
    assert [session.reconnects for session in tied] == [1] * 10
    assert all(session.exists(f"/owned{number}") for number, session in enumerate(owners))

    # A drain still moves whoever can move, and a drained member is no imbalance.
    with reconnecting(sessions):
        tool.succeeds("drain", full.sid, "--over", "0s")
        tool.succeeds("rebalance", "--over", "0s", "--with-ephemerals")
    assert [session for session in sessions if session.port == full.port] == tied


def test_local_sessions_stay_and_a_killed_command_leaves_nothing_behind(sandbox):
    local_sessions = {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}
    ensemble = sandbox.ensemble(settings=SETTINGS | local_sessions)
    full, *others = ensemble
    tool = Tool(sandbox, full)
    owners = connect(30, full, others)
    for number, session in enumerate(owners):
        session.create(f"/owned{number}", flags=EPHEMERAL)
    local = connect(60, full, others)

    with reconnecting(owners + local):
        command = sandbox.spawn(tool.command("rebalance", "--over", "1h", "--with-ephemerals"))
        eventually("a client to move", lambda: moved(owners))
        command.kill()
        command.wait()
        assert moved(owners) < 30
        for server in ensemble:
            session = server.session()
            session.read_timeout_s = PATIENCE
            session.connect_to(server.port)
            session.close()
        tool.refuses("local sessions", "rebalance", "--over", "0s", "--with-ephemerals")
    assert (moved(owners), moved(local)) == (30, 0)


@pytest.mark.extended
def test_command_gives_up_if_no_client_knows_the_empty_member(sandbox):
    ensemble = sandbox.ensemble(settings=SETTINGS)
    first, second, _ = ensemble
    sessions = connect(75, first, [second]) + connect(75, second, [first])
    with reconnecting(sessions):
        Tool(sandbox, first).refuses("lacks the emptier members", "rebalance", "--over", "2s")
    assert moved(sessions) < len(sessions)


@pytest.mark.java
def test_java_member_is_left_alone(sandbox):
    ensemble = sandbox.ensemble(["ferrokeeper", "ferrokeeper", "java"], settings=SETTINGS)
    java, empty, full = ensemble
    assert java.kind == "java"
    of_java = connect(30, java, [full, empty])
    sessions = of_java + connect(60, full, [empty])
    with reconnecting(sessions):
        done = Tool(sandbox, full).succeeds("rebalance", "--over", "1s")
    assert f"server {java.sid} is a Java server" in done.stderr
    assert moved(of_java) == 0
    assert_even(sessions, [java, full, empty])
