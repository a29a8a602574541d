"""`ferrokeeper slow` names the cause that a test has staged."""

import contextlib
import json
import time

import pytest

from harness.relay import MemberRelays
from harness.server import SUPER_DIGEST, SUPER_PASSWORD
from harness.session import SYNC
from harness.waiting import eventually
from harness.wire import CREATE, GET, MULTI, create_body, text
from security import calls

HOUR_MS = 3_600_000
# How long a fault lasts: a multiple of the threshold.
FAULT_MS = 1500
SETTINGS = {
    "syncLimit": 10_000,
    "election.failureTimeoutMs": HOUR_MS,
    "maxSessionTimeout": HOUR_MS,
    "DigestAuthenticationProvider.superDigest": SUPER_DIGEST,
}
AS_SUPERUSER = ("--auth", f"digest:{SUPER_PASSWORD}")


@pytest.fixture
def ensemble(start_ensemble):
    """Not started. Server 3 will lead."""
    return start_ensemble(["ferrokeeper"] * 3, settings=SETTINGS, start=False)


@pytest.fixture
def standalone(start_server):
    def start(settings=None):
        server = start_server(SETTINGS | (settings or {}), "ferrokeeper", admin=True, start=False)
        server.set_disk_faults()
        return server.start()

    return start


@pytest.fixture
def recorded(ask):
    def wait(server, client, *arguments, **fields):
        """Returns the client's slowest request with these fields, and the whole answer."""
        wanted = (fields | {"session": hex(client.session.id)}).items()
        matches = lambda answer: [request for request in answer["requests"] if wanted <= request.items()]
        answer = ask(server, "slow", *arguments, until=matches)
        return max(matches(answer), key=lambda request: request["waited_ms"]), answer

    return wait


def likely_cause(answer):
    return answer["summary"].removeprefix("Likely cause: ").split()[0]


def send_create(client, path):
    return client.send(CREATE, create_body(path, b"", 0))


def wait_outstanding(server, count):
    eventually("requests in flight", lambda: int(server.status().get("Outstanding", 0)) >= count)


def let_the_fault_last():
    time.sleep(FAULT_MS / 1000)


@contextlib.contextmanager
def slow_disks(ensemble, delays_ms):
    ensemble.wait_equal_zxid()
    for sid, delay_ms in delays_ms.items():
        ensemble[sid].set_disk_faults(slow_ms=delay_ms)
    yield
    for sid in delays_ms:
        ensemble[sid].set_disk_faults()


@pytest.mark.extended
def test_stalled_disks(ensemble, recorded, ask, tool):
    for member in ensemble:
        member.set_disk_faults()
    ensemble.start()
    client = calls.Caller(ensemble[1].port, calls.ALICE)
    # A client waits for its member's disk only if the quorum needs that disk.
    with slow_disks(ensemble, {1: 3 * FAULT_MS, 2: HOUR_MS}):
        client.create("/own", bytes(5000))
    request, _ = recorded(ensemble[2], client, path="/own")
    assert (request["cause"], request["server"], request["operation"]) == ("disk", 1, "CREATE")
    assert (request["address"], request["users"]) == ("{}:{}".format(*client.socket.getsockname()), ["alice"])
    assert request["waited_ms"] >= FAULT_MS and request["bytes"] > 5000
    assert recorded(f"{ensemble[2].connect_string}/own", client, path="/")
    ensemble[1].wait_log("ms for: disk")
    output = tool(lambda done: "/own" in done.stdout, ensemble[2], "slow").stdout
    assert output.splitlines()[-1].startswith("Likely cause")

    with slow_disks(ensemble, {2: HOUR_MS, 3: HOUR_MS}):
        before = ensemble[1].zxid()
        began = time.monotonic()
        xid = client.send(MULTI, calls.multi(("create", calls.create("/others"))))
        eventually("the member's own fsync", lambda: ensemble[1].logged_zxid() > before)
        time.sleep(2 * (time.monotonic() - began))  # That fsync must be the smaller part of the wait.
        let_the_fault_last()
    client.receive(xid)
    assert recorded(ensemble[2], client, path="/others")[0]["cause"] == "quorum"
    assert ask(ensemble[1], "slow", "--since", "2999-01-01")["requests"] == []


def test_cut_link(sandbox, ensemble, recorded):
    relays = MemberRelays(sandbox, ensemble, ensemble[1])
    ensemble.start()
    writer, syncer, quitter = (ensemble[1].connect(HOUR_MS) for _ in range(3))
    relays.cut()
    send_create(writer, "/cut")
    send_create(quitter, "/abandoned")
    syncer.send(SYNC, text("/"))
    wait_outstanding(ensemble[1], 3)
    let_the_fault_last()
    quitter.drop()
    ensemble[1].wait_log("slow request")
    relays.heal()
    assert recorded(ensemble[3], quitter, operation="CREATE")[0]["cause"] == "quorum"
    assert recorded(ensemble[3], syncer, operation="SYNC")[0]["cause"] == "quorum"
    request, answer = recorded(ensemble[3], writer, path="/cut")
    assert (request["cause"], likely_cause(answer)) == ("quorum", "quorum")


def test_election(ensemble, recorded):
    ensemble.start()
    writer, latecomer = ensemble[1].connect(HOUR_MS), ensemble[1].connect(HOUR_MS)
    ensemble[2].pause()
    ensemble[3].pause()
    send_create(writer, "/in-flight")
    wait_outstanding(ensemble[1], 1)
    ensemble[3].kill()
    eventually("the election", lambda: ensemble[1].mode() is None)
    send_create(latecomer, "/held")
    let_the_fault_last()
    ensemble[2].resume()
    assert recorded(ensemble[1], writer, operation="CREATE")[0]["cause"] == "election"
    request, answer = recorded(ensemble[1], latecomer, path="/held")
    assert (request["cause"], likely_cause(answer)) == ("election", "election")
    assert "lost the leader, server 3" in answer["summary"]
    assert any(warning.startswith("server 3: ") for warning in answer["warnings"])


@pytest.mark.parametrize("limit", ["globalOutstandingLimit", "request_throttle_max_requests"])
def test_admission(standalone, recorded, limit):
    # With a flush delay, no I/O thread waits for the disk.
    server = standalone({limit: 1, "flushDelay": 1})
    client, other = server.connect(HOUR_MS), server.connect(HOUR_MS)
    server.set_disk_faults(slow_ms=HOUR_MS)
    send_create(client, "/admitted")
    wait_outstanding(server, 1)
    if limit == "globalOutstandingLimit":
        send_create(other, "/beyond")
        wait_outstanding(server, 2)
    send_create(client, "/kept-out")
    let_the_fault_last()
    server.set_disk_faults()
    assert recorded(server, client, path="/kept-out")[0]["cause"] == "admission"
    assert recorded(server, client, path="/admitted")[0]["cause"] == "disk"


def test_client_that_does_not_read(standalone, recorded):
    server = standalone()
    client = server.connect(HOUR_MS)
    client.create("/large", bytes(500_000))
    for _ in range(100):
        client.send(GET, calls.watched("/large"))
    request, answer = recorded(server, client, path=None)
    assert (request["cause"], request["operation"], likely_cause(answer)) == ("client", "GET_DATA", "client")


def test_threshold_is_a_setting(standalone, ask):
    server = standalone({"slowRequest.thresholdMs": HOUR_MS})
    client = server.connect(HOUR_MS)
    server.set_disk_faults(slow_ms=500)
    client.create("/tolerated")
    server.set_disk_faults()
    answer = ask(server, "slow")
    assert answer["requests"] == [] and "No wait" in answer["summary"]


def test_rights(standalone, recorded, tool):
    server = standalone()
    dashboard = lambda: server.http("GET", "/dashboard/api/slow").body.decode()
    root = calls.superuser(server.port)
    root.do("create", calls.create("/closed", calls.NOBODY))
    server.set_disk_faults(slow_ms=FAULT_MS)
    root.create("/closed/secret")
    server.set_disk_faults()
    assert likely_cause(recorded(server, root, *AS_SUPERUSER, path="/closed/secret")[1]) == "disk"
    assert "secret" not in json.dumps(recorded(server, root, path=None)) + dashboard()
    assert hex(root.session.id) in dashboard()

    root.do("setACL", calls.set_acl("/", calls.acl((calls.READ, "world", "anyone"))))
    done = tool(lambda done: "all permissions on the root" in done.stderr, server, "slow")
    assert (done.returncode, done.stdout) == (1, "")
    assert hex(root.session.id) not in dashboard()
