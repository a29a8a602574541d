"""The AdminServer and the metrics of an ensemble's members: a leader, a follower and an observer."""

import contextlib

import pytest

from harness.waiting import eventually
from operations.admin import prometheus
from operations.admin.helpers import BY_IP, command, get, open_session
from operations.admin.prometheus import scrape


@pytest.fixture
def ensemble(start_ensemble):
    """Not started yet."""
    settings = {"tickTime": 2000, "initLimit": 10, "syncLimit": 5, "leader.ackLoggingFrequency": 1}
    ensemble = start_ensemble(["ferrokeeper"] * 2, ["ferrokeeper"], settings, admin=True, start=False)
    for member in ensemble:
        member.settings |= prometheus.settings()
    ensemble[3].settings["peerType"] = "observer"
    return ensemble


def start(ensemble):
    """Returns the leader, the follower and the observer."""
    for member in ensemble.start():
        member.wait_serving()
    return ensemble.leader(), *ensemble.followers(), *ensemble.observers()


def test_member_without_a_quorum(ensemble):
    member = ensemble[1].spawn()

    def readiness():
        member.must_run()
        with contextlib.suppress(OSError):
            return get(member, "/ready")

    ready = eventually("the AdminServer to listen", readiness)
    assert (ready.status, ready.body) == (503, b"not serving\n")
    assert get(member, "/live").status == 200
    assert command(member, "srvr")["error"] == "This ZooKeeper instance is not currently serving requests"
    assert command(member, "zabstate")["zabstate"] == "election"
    assert command(member, "mntr")["server_state"] == "leaderelection"

    ensemble[2].spawn()
    eventually("readiness with a quorum", lambda: readiness().status == 200)


def test_commands(ensemble):
    leader, follower, observer = start(ensemble)
    for member, state in ((leader, "leader"), (follower, "follower"), (observer, "observer")):
        assert command(member, "srvr")["server_stats"]["server_state"] == state
        assert get(member, "/ready").status == 200

        lead = command(member, "lead")
        assert (lead["is_leader"], lead["leader_id"], lead["leader_ip"]) == (member is leader, leader.sid, "127.0.0.1")

        view = command(member, "voting_view")["current_config"]
        assert list(view) == ["1", "2"]
        assert view["1"] == {
            "server_addresses": [f"127.0.0.1:{ensemble[1].quorum_port}"],
            "election_addresses": [f"127.0.0.1:{ensemble[1].election_port}"],
            "client_address": ensemble[1].connect_string,
            "learner_type": "participant",
        }

        zab = command(member, "zabstate")
        assert (zab["myid"], zab["zabstate"]) == (member.sid, "broadcast")
        assert (zab["is_leader"], zab["voting"]) == (member is leader, member is not observer)
        assert zab["last_zxid"] == hex((zab["zab_epoch"] << 32) + zab["zab_counter"])

        restore = member.http("POST", "/commands/restore", b"x", BY_IP)
        assert restore.status == 503
        assert "ferrokeeper help data-files copy-move-or-delete-files" in restore.json()["error"]
        snapshot = get(member, "/commands/snapshot", BY_IP)
        assert (snapshot.status, snapshot.body[:4]) == (200, b"ZKSN")

    assert "proposal_stats" in command(leader, "srvr")
    observers = command(leader, "observers")
    assert (observers["synced_observers"], observers["observers"][0]["sid"]) == (1, observer.sid)


def test_metrics(ensemble):
    leader, follower, observer = start(ensemble)
    metrics = scrape(leader)
    assert prometheus.required_names(leader=True) - metrics.names() == set()
    assert metrics.samples["election_time_count"] >= 1 and metrics.samples["looking_count"] >= 1
    assert (metrics.samples["synced_followers"], metrics.samples["quorum_size"]) == (1, 2)

    writes = 30
    for number in range(writes):
        open_session(leader).ensure(f"/measured{number}")
    # The leader responds before the learners have applied a write, and may count an ACK after the commit.
    for learner in (follower, observer):
        open_session(learner).sync()

    def count(member):
        return f'_count{{key="{member.sid}",}}'

    eventually("the follower's ACKs", lambda: scrape(leader).samples.get("ack_latency" + count(follower), 0) >= writes)
    types, samples = scrape(leader)
    assert types["ack_latency"] == types["learner_handler_qp_size"] == types["learner_handler_qp_time_ms"] == "summary"
    assert samples["ack_latency" + count(leader)] >= writes
    assert "ack_latency" + count(observer) not in samples
    for learner in (follower, observer):
        assert samples["learner_handler_qp_size" + count(learner)] >= writes
        assert samples["learner_handler_qp_time_ms" + count(learner)] >= writes
    for name in ("quorum_ack_latency", "propagation_latency", "proposal_ack_creation_latency"):
        assert samples[f"{name}_count"] >= writes, name
    assert f"cnt_{follower.sid}_ack_latency" in leader.mntr()

    for learner, syncs in ((follower, "follower_sync_time_count"), (observer, "observer_sync_time_count")):
        samples = scrape(learner).samples
        assert samples[syncs] == 1
        assert samples["learner_commit_received_count"] >= writes
        assert samples["commit_propagation_latency_count"] >= writes
    samples = scrape(observer).samples
    assert (samples["learner_proposal_received_count"], samples["proposal_ack_creation_latency_count"]) == (0, 0)
