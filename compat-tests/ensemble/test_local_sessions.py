"""Local sessions on every role: creation, upgrade to a global session, and expiry."""

import time

import pytest

from ensemble.local_sessions import LOCAL_SESSIONS, MIXES, Connection, multi_create, session_counts, session_ids
from ensemble.mixes import mixes
from harness.session import EPHEMERAL, SESSION_EXPIRED, SYNC
from harness.waiting import eventually
from harness.wire import CLOSE, CREATE, CREATE2, INCONSISTENT, MULTI, PING, Lost, Refused, create_body, text

pytestmark = mixes(release=MIXES)

EPHEMERAL_ON_LOCAL_SESSION = -120


@pytest.fixture
def ensemble(start_mix):
    ensemble = start_mix(observers=1, settings=LOCAL_SESSIONS)
    # Before the first transaction the members report different zxids.
    connection = Connection(ensemble.leader())
    connection.create("/first")
    connection.close()
    return ensemble


def multi(connection, *creates):
    """Sends a multi of (path, flags), and returns the error code of each create."""
    error, reply = connection.call(MULTI, multi_create(*creates))
    assert error == 0
    codes = []
    while True:
        opcode, done, error = reply.take(">i?i")
        if done:
            return codes
        if opcode == CREATE:
            reply.text()
            codes.append(0)
        else:
            assert reply.take(">i") == error
            codes.append(error)


def ephemerals(server):
    return int(server.mntr()["ephemerals_count"])


def wait_all(ensemble, query, expected):
    for server in ensemble:
        eventually(f"{query.__name__} of {server} to be {expected}", lambda: query(server) == expected)


def test_ephemeral_upgrades_a_local_session(ensemble):
    for server in ensemble:
        other = next(other for other in ensemble if other is not server)
        zxid = ensemble.wait_equal_zxid()
        local = Connection(server)
        assert local.creator == server.sid
        assert session_counts(server) == (1, 0)
        assert session_counts(other) == (0, 0)
        assert session_ids(server) == ({local.id}, set())
        assert ensemble.wait_equal_zxid() == zxid

        # Other writes leave the session local.
        local.create(f"/plain{server.sid}")
        assert session_counts(server) == (1, 0)
        assert multi(local, (f"/m{server.sid}", 0), (f"/n{server.sid}", 0)) == [0, 0]
        assert local.call(SYNC, text("/"))[0] == 0
        resumed = Connection(server, session=local.session)
        assert session_ids(server) == ({local.id}, set())
        with pytest.raises(Refused):
            Connection(other, session=local.session)

        path = f"/ephemeral{server.sid}"
        resumed.create(path, flags=EPHEMERAL)
        assert resumed.exists(path).owner == local.session.id
        wait_all(ensemble, session_counts, (0, 1))
        wait_all(ensemble, session_ids, (set(), {local.id}))
        moved = Connection(other, session=local.session, last_zxid=resumed.last_zxid)
        assert moved.exists(path)
        moved.create(path + "b", flags=EPHEMERAL)
        moved.close()
        wait_all(ensemble, session_counts, (0, 0))
        wait_all(ensemble, ephemerals, 0)

        # An ephemeral inside a multi also upgrades.
        local = Connection(server)
        assert multi(local, (f"/p{server.sid}", 0), (path, EPHEMERAL)) == [0, 0]
        wait_all(ensemble, session_counts, (0, 1))
        local.close()
        wait_all(ensemble, ephemerals, 0)


def test_end_of_local_and_upgraded_sessions(ensemble):
    for server in ensemble:
        # A local session closes or expires without a transaction.
        zxid = ensemble.wait_equal_zxid()
        silent, closed = Connection(server, 2000), Connection(server)
        assert session_counts(server)[0] == 2
        closed.close()
        with pytest.raises(Refused):
            Connection(server, session=closed.session)
        assert ensemble.wait_equal_zxid() == zxid
        eventually(f"{server} to expire the silent session", lambda: session_counts(server)[0] == 0)
        with pytest.raises(Lost):
            silent.frame()
        with pytest.raises(Refused):
            Connection(server, session=silent.session)
        assert ensemble.wait_equal_zxid() == zxid

        # A close during the upgrade (ZOOKEEPER-3471).
        path = f"/ephemeral{server.sid}"
        pipelined = Connection(server, 60_000)
        xids = [pipelined.send(CREATE, create_body(path, b"", EPHEMERAL)), pipelined.send(CLOSE)]
        assert [pipelined.receive(xid)[0] for xid in xids] == [0, 0]
        pipelined.drop()
        wait_all(ensemble, ephemerals, 0)
        wait_all(ensemble, session_counts, (0, 0))

        # An upgraded session lives while its server gets pings, and then expires on the leader.
        upgraded = Connection(server, 2000)
        upgraded.create(path, flags=EPHEMERAL)
        beyond_timeout = time.monotonic() + 5
        while time.monotonic() < beyond_timeout:
            assert upgraded.call(PING)[0] == 0
            time.sleep(0.2)
        wait_all(ensemble, ephemerals, 1)
        upgraded.drop()
        wait_all(ensemble, ephemerals, 0)
        wait_all(ensemble, session_counts, (0, 0))


def test_ephemerals_are_rejected_without_upgrades(start_mix):
    ensemble = start_mix(observers=1, settings=LOCAL_SESSIONS | {"localSessionsUpgradingEnabled": "false"})
    leader = ensemble.leader()
    for server in ensemble:
        local, path = Connection(server), f"/only{server.sid}"
        for opcode in (CREATE, CREATE2):
            assert local.call(opcode, create_body(path, b"", EPHEMERAL))[0] == EPHEMERAL_ON_LOCAL_SESSION
        error = EPHEMERAL_ON_LOCAL_SESSION if server is leader else SESSION_EXPIRED
        assert multi(local, (path, 0), (path + "e", EPHEMERAL), (path + "f", 0)) == [0, error, INCONSISTENT]
        local.create(path)
        assert session_counts(server) == (1, 0)
        local.close()
    assert {session_counts(server)[1] for server in ensemble} == {0}
