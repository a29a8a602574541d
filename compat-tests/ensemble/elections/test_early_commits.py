"""With `earlyCommits`, and only then, followers commit a write while the leader still waits for their acknowledgements."""

import select
import time

import pytest

from harness.relay import MemberRelays
from harness.session import SYNC
from harness.waiting import eventually
from harness.wire import CREATE, Lost, create_body, text

HOUR_MS = 3_600_000
# No timeout and no lease ends while the acknowledgements are held.
SETTINGS = {"syncLimit": 10_000, "election.failureTimeoutMs": HOUR_MS, "maxSessionTimeout": HOUR_MS}
EARLY = {"earlyCommits": "true"}
# Time for a wrong response. No length of this wait fails a correct server.
WRONG_RESPONSE_S = 1
HANDSHAKE_WAIT_S = 1


class FollowersAhead:
    """`writer` has asked the leader to create /key, and `client` has seen /key at the first follower."""

    def __init__(self, sandbox, ensemble):
        self.leader, self.followers = ensemble[3], [ensemble[1], ensemble[2]]
        self.relays = MemberRelays(sandbox, ensemble, self.leader)
        ensemble.start()
        self.writer, self.leader_reader = self.leader.connect(HOUR_MS), self.leader.connect(HOUR_MS)
        self.client = self.followers[0].connect(HOUR_MS)
        ensemble.wait_equal_zxid()

        for follower in self.followers:
            self.relays.of_learner(follower).hold()
        self.write_xid = self.writer.send(CREATE, create_body("/key", b"value", 0))
        eventually("the follower to commit", lambda: self.client.exists("/key"))
        assert not self.leader_reader.exists("/key")

    def release(self):
        for follower in self.followers:
            self.relays.of_learner(follower).release()
        assert self.writer.receive(self.write_xid)[0] == 0


@pytest.fixture
def ahead(sandbox, start_ensemble):
    return FollowersAhead(sandbox, start_ensemble(["ferrokeeper"] * 3, settings=SETTINGS | EARLY, start=False))


@pytest.mark.parametrize("enabled_at", [1, 3], ids=["one_follower", "leader"])
def test_no_follower_is_ahead_of_an_observer_unless_both_ends_ask(sandbox, start_ensemble, enabled_at):
    """The second follower always has the default."""
    ensemble = start_ensemble(["ferrokeeper"] * 3, ["ferrokeeper"], SETTINGS, start=False)
    ensemble[enabled_at].settings |= EARLY
    relays = MemberRelays(sandbox, ensemble, ensemble[3])
    acknowledgements = [relays.of_learner(ensemble[sid]) for sid in (1, 2)]
    ensemble.start()
    writer, readers = ensemble[3].connect(HOUR_MS), [member.connect(HOUR_MS) for member in ensemble]
    zxid = ensemble.wait_equal_zxid()

    for relay in acknowledgements:
        relay.hold()
    writer.send(CREATE, create_body("/key", b"", 0))
    eventually("all voters to log", lambda: all(voter.logged_zxid() > zxid for voter in ensemble.participants()))
    time.sleep(WRONG_RESPONSE_S)
    assert not any(reader.exists("/key") for reader in readers)
    acknowledgements[0].release()
    eventually("all members to apply", lambda: all(reader.exists("/key") for reader in readers))


def test_sync_at_the_leader_covers_what_a_follower_has_shown(ahead):
    reader = ahead.leader_reader
    sync = reader.send(SYNC, text("/"))
    assert select.select([reader.socket, ahead.writer.socket], [], [], WRONG_RESPONSE_S)[0] == []
    ahead.release()
    assert reader.receive(sync)[0] == 0
    assert reader.exists("/key")


def test_client_that_moves_to_the_leader_waits(ahead):
    def move_and_read():
        ahead.client.drop()
        return ahead.leader.connect(session=ahead.client.session, last_zxid=ahead.client.last_zxid).read("/key")

    began = time.monotonic()
    with pytest.raises(Lost):
        move_and_read()
    assert time.monotonic() - began >= HANDSHAKE_WAIT_S
    ahead.release()
    assert move_and_read()[0] == b"value"


def test_follower_rejoins_without_a_snapshot_and_keeps_its_client(ahead):
    def syncs():
        metrics = ahead.leader.mntr()
        return int(metrics["diff_count"]), int(metrics["snap_count"])

    diffs, snapshots = syncs()
    # The other follower stays held, so the leader is still behind when this follower returns.
    ahead.relays.of_learner(ahead.followers[0]).disconnect()
    assert ahead.writer.receive(ahead.write_xid)[0] == 0
    assert ahead.client.read("/key")[0] == b"value"
    ahead.client.create("/after")
    assert syncs() == (diffs + 1, snapshots)
