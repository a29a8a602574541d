"""Short outages of the network between members."""

import contextlib
import select
import socket
import struct
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.needs import UNSHARE
from harness.project import TESTS
from harness.relay import MemberRelays
from harness.waiting import eventually
from harness.wire import CREATE, EXISTS, Lost, blob, create_body, text

HOUR_MS = 3_600_000
# No timeout and no lease ends, except where a test shortens one for a single member.
SETTINGS = {"syncLimit": 10_000, "election.failureTimeoutMs": HOUR_MS, "maxSessionTimeout": HOUR_MS}
# Longer than read-only mode takes to begin after a broken link. No length of this wait fails a correct server.
READ_ONLY_GRACE_S = 2.5
GREETING, LOOKING = -65536, 0


def try_connect(member, **options):
    with contextlib.suppress(Lost):
        return member.connect(HOUR_MS, **options)


def test_observer_that_is_cut_off_serves_reads_and_does_not_turn_read_only(sandbox, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 2, ["ferrokeeper"], settings=SETTINGS, start=False)
    (observer,) = ensemble.observers()
    observer.settings |= {"election.failureTimeoutMs": 500, "readonlymode.enabled": "true"}
    relays = MemberRelays(sandbox, ensemble, observer)
    ensemble.start()
    client = eventually("a session", lambda: try_connect(observer))

    relays.cut()
    eventually("the observer to leave its leader", lambda: observer.mode() is None)
    assert not try_connect(observer)
    time.sleep(READ_ONLY_GRACE_S)
    assert observer.mode() is None
    assert client.exists("/")

    xids = [client.send(CREATE, create_body("/key", b"", 0)), client.send(EXISTS, text("/key") + b"\0")]
    relays.heal()
    assert [client.receive(xid)[0] for xid in xids] == [0, 0]


def test_handshake_that_reaches_the_leader_late_does_not_move_the_session(sandbox, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=SETTINGS, start=False)
    follower, leader = ensemble[1], ensemble[3]
    follower.settings["maxSessionTimeout"] = 1000
    relay = MemberRelays(sandbox, ensemble, leader).of_learner(follower)
    ensemble.start()
    session = leader.connect(HOUR_MS).session

    relay.hold()
    with ThreadPoolExecutor() as pool:
        abandoned = pool.submit(try_connect, follower, session=session)
        eventually("the follower to take the handshake", lambda: int(follower.mntr()["connection_request_count"]))
        time.sleep(1 / 3)  # After a third of its timeout, the client tries the next member.
        client = leader.connect(session=session)
        relay.release()
        assert not abandoned.result()
    assert int(leader.mntr()["revalidate_count"]) == 1
    client.create("/key")


def test_leader_that_restarts_after_a_hand_over_gets_no_old_vote(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3)
    voter, old_leader = ensemble[2], ensemble[3]
    old_leader.stop()
    ensemble.leader()
    ensemble.wait_serving()

    def next_vote():
        (length,) = struct.unpack(">i", election.recv(4, socket.MSG_WAITALL))
        return struct.unpack_from(">iq", election.recv(length, socket.MSG_WAITALL))[1]

    with socket.create_connection(("127.0.0.1", voter.election_port)) as election:
        election.sendall(struct.pack(">qq", GREETING, old_leader.sid) + text(f"127.0.0.1:{old_leader.election_port}"))
        # Time for a wrong vote. No length of this wait fails a correct server.
        select.select([election], [], [], 0.5)
        election.sendall(blob(struct.pack(">iqqqqii", LOOKING, old_leader.sid, 0, 1, 0, 2, 0)))
        assert next_vote() != old_leader.sid


def break_and_delay(relay):
    """Ends the relay's connections. New ones arrive half a second late."""

    def late(chunks, _is_request):
        # The data of a replaced connection arrives in one segment with its end, as after a retransmission.
        relay.links[-1].outgoing.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        time.sleep(0.5)
        return chunks

    relay.tap = late
    relay.disconnect()


def test_survivors_elect_a_leader_although_connections_arrive_late(sandbox, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, start=False)
    smaller, larger, leader = ensemble
    relays = MemberRelays(sandbox, ensemble, smaller)
    ensemble.start().wait_equal_zxid()
    break_and_delay(relays.routes[larger, smaller.election_port])
    leader.kill()
    eventually("a new leader", lambda: larger.mode() == "leader" or smaller.mode() == "leader")
    smaller.wait_serving().connect().create("/key")


def test_follower_finds_its_leader_again_although_connections_arrive_late(sandbox, start_ensemble):
    """Each dial of the follower makes the leader, whose id is larger, replace the connection that is on its way."""
    ensemble = start_ensemble(["ferrokeeper"] * 3, start=False)
    follower, leader, first_leader = ensemble
    relays = MemberRelays(sandbox, ensemble, follower)
    ensemble.start().wait_equal_zxid()
    # After any but the first election, the leader's last message to the follower is a vote.
    first_leader.kill()
    assert ensemble.leader() is leader
    first_leader.start()
    elections = lambda: follower.log().count("FOLLOWING server")
    before = elections()
    break_and_delay(relays.routes[leader, follower.election_port])
    relays.routes[follower, leader.quorum_port].disconnect()
    eventually("the follower to find its leader again", lambda: elections() > before)
    follower.wait_serving().connect().create("/key")


@pytest.mark.namespaces
@pytest.mark.nftables
def test_members_do_not_wait_for_the_backoff_of_tcp(sandbox):
    command = [sys.executable, "-m", "ensemble.elections.lost_packets"]
    sandbox.run([*UNSHARE, *command], cwd=TESTS, env={"TMPDIR": sandbox.path})
