"""`ferrokeeper trial` finds no difference beside running Java servers."""

import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import java, wire
from harness.project import FERROKEEPER
from harness.waiting import eventually
from operations.trial import workload
from operations.trial.recording import answered, share_compared, tcpdump, trial

pytestmark = [pytest.mark.java, pytest.mark.tcpdump]


def test_three_members_through_a_leader_kill(sandbox, start_ensemble):
    batches = 150
    # With the long commit log no survivor gets a snapshot, which would leave a gap in its files.
    settings = {"snapCount": 5 * batches, "forceSync": "no", "syncLimit": 120, "commitLogCount": 100_000}
    ensemble = start_ensemble(["java"] * 3, settings=settings)
    leader, survivors = ensemble.leader(), ensemble.followers()
    with tcpdump(sandbox, ensemble) as capture, ThreadPoolExecutor() as pool:
        load = pool.submit(workload.run, list(ensemble), 10 * batches)
        eventually("writes", lambda: leader.zxid() & 0xFFFFFFFF > 5 * batches, interval=0.2)
        leader.kill()
        load.result()
        ensemble.leader()
        ensemble.wait_serving()
        workload.run(survivors, batches)
    report = trial(sandbox, survivors[0].config, capture)
    assert (report["differences"], report["deliberate"]) == ([], {})
    assert report["counts"]["responses"]["equal"] >= 20 * batches
    assert share_compared(answered(report["counts"]["responses"])) >= 0.99
    assert report["counts"]["events"]["equal"] > batches
    assert report["counts"]["digests"]["equal"] > 3 * batches
    assert sorted(member["mode"] for member in report["members"]) == ["follower", "leader"]
    assert any("snapshotSizeFactor" in step for step in report["steps"])


def start_release(start_server, version):
    classpath = java.release_classpath("zookeeper", version)
    return start_server({"snapCount": 200, "forceSync": "no"}, "java", classpath=classpath)


@pytest.mark.release
@pytest.mark.parametrize("version", ["3.4.14", "3.5.10", "3.6.4", "3.7.2", "3.8.4", "3.9.7"])
def test_older_release(sandbox, start_server, version):
    server = start_release(start_server, version)
    with tcpdump(sandbox, [server]) as capture:
        workload.run([server], 300, is_basic=True)
    report = trial(sandbox, server.config, capture)
    assert report["members"][0]["version"] == version
    assert report["differences"] == []
    assert report["counts"]["responses"]["equal"] > 1500
    assert report["counts"]["snapshots" if version < "3.6" else "digests"]["equal"] > 0


@pytest.mark.release
def test_deliberate_difference_names_the_client_and_the_path(sandbox, start_server):
    server = start_release(start_server, "3.6.4")
    with tcpdump(sandbox, [server]) as capture:
        owner, stranger = server.connect(), server.connect()
        workload.log_in(owner, "ann")
        owner.call(wire.CREATE, wire.text("/private") + wire.blob(b"") + workload.OWNER_ACL + bytes(4))
        stranger.exists("/private")
    report = trial(sandbox, server.config, capture)
    assert report["verdict"] == "ready after these steps"
    [(step, [example])] = report["deliberate"].items()
    assert step.startswith("grant READ")
    assert (example["path"], example["client"]) == ("/private", "{}:{}".format(*stranger.socket.getsockname()))


@pytest.mark.release
def test_follows_the_log_through_a_purge_and_an_election(sandbox, start_ensemble):
    ensemble = start_ensemble(["java"] * 3, settings={"snapCount": 100, "forceSync": "no"})
    member = ensemble.followers()[0]
    command = [FERROKEEPER, "trial", member.config, "--for", "60s", "--output", "json"]
    process = sandbox.spawn(command, stdout=subprocess.PIPE)
    workload.run([member], 150)
    time.sleep(10)  # several polls
    for pattern, kept in (("snapshot.*", 1), ("log.*", 3)):
        for file in sorted(member.data.glob(f"version-2/{pattern}"))[:-kept]:
            file.unlink()
    ensemble.leader().kill()
    ensemble.leader()
    ensemble.wait_serving()
    workload.run([member], 50)
    report = json.loads(process.communicate()[0])
    assert report["differences"] == []
    assert report["counts"]["digests"]["equal"] > 200
    assert report["last_zxid"] == hex(member.zxid())
