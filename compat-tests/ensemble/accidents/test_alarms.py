"""A server that is in trouble says so everywhere, and goes on through signals and an outage of DNS."""

import contextlib
import json
import os
import re
import shutil
import signal
import ssl
import struct
from pathlib import Path

import pytest

from harness.ensemble import Ensemble, Member
from harness.java_files import write_java_files, znode
from harness.needs import UNSHARE, UNSHARE_MOUNTS
from harness.ports import free_port
from harness.project import FERROKEEPER, ROOT
from harness.server import Server
from harness.waiting import PATIENCE, eventually
from harness.wire import CREATE, create_body, text
from operations.admin import prometheus

THREE = ["ferrokeeper"] * 3
CERTIFICATES = ROOT / "src/security/testdata"
SET_ACL, SEQUENTIAL, NOT_READABLE = 7, 2, 30


def status(sandbox, server, *options):
    return sandbox.run([FERROKEEPER, "status", server.connect_string, *options], check=False)


def readiness(server):
    response = server.http("GET", "/ready")
    return response.status, response.body.decode().strip()


def metric(server, name):
    samples = prometheus.scrape(server).samples
    (value,) = (value for key, value in samples.items() if key.startswith(f'ferrokeeper_alarm{{name="{name}"'))
    return value


def dashboard(server):
    return {alarm["name"]: alarm for alarm in server.http("GET", "/dashboard/api/overview").json()["alarms"]}


def assert_shown_everywhere(sandbox, server, name, severity, part):
    assert part in server.wait_alarm(name)
    eventually("the alarm in the log", lambda: re.search(f"alarm {name}: .*{re.escape(part)}", server.log()))
    line = f"^Alarm: {name} {severity} since [0-9]{{4}}-.*{re.escape(part)}"
    assert re.search(line, status(sandbox, server).stdout, re.MULTILINE)
    shown = dashboard(server)[name]
    assert shown["severity"] == severity and part in shown["text"]
    assert metric(server, name) == 1


def wait_cleared(server, name):
    eventually(f"the end of the alarm {name}", lambda: name not in server.alarms())
    server.wait_log(f"the alarm {name} has ended")
    assert metric(server, name) == 0


# -- the ensemble --


@pytest.mark.extended
def test_lost_voters_raise_alarms(sandbox):
    ensemble = sandbox.ensemble(THREE, admin=True, start=False)
    for member in ensemble:
        member.settings |= prometheus.settings()
    leader, (first, second) = ensemble.start().leader(), ensemble.followers()

    first.kill()
    assert_shown_everywhere(sandbox, leader, "no_spare_voter", "warning", f"lacks server {first.sid}")
    assert readiness(leader) == (200, "ready")
    assert status(sandbox, leader).returncode == 0

    second.kill()
    assert_shown_everywhere(sandbox, leader, "no_quorum", "critical", "start more members")
    assert readiness(leader)[0] == 503
    assert leader.four_letter("srvr") == "This ZooKeeper instance is not currently serving requests\n"

    first.spawn(), second.spawn()
    ensemble.wait_serving()
    wait_cleared(leader, "no_quorum")
    wait_cleared(leader, "no_spare_voter")


def test_synchronising_member_does_not_ask_for_more_members(sandbox):
    ensemble = sandbox.ensemble(THREE, settings={"initLimit": 1000}, start=False)
    slow = ensemble[1]
    slow.set_disk_faults()
    slow.spawn()
    eventually(f"{slow} to listen", lambda: slow.four_letter("ruok"))
    slow.set_disk_faults(slow_ms=4000)
    ensemble[2].spawn(), ensemble[3].spawn()

    def progress():
        said = status(sandbox, slow).stdout.splitlines()[1]
        return re.search(r"is synchronising with server [23]: .*\d", said) and said

    assert "start more" not in eventually("the progress of the synchronisation", progress)
    slow.set_disk_faults()
    ensemble.wait_serving()


def start_copy(sandbox, ensemble, original):
    """Starts a second process with the myid of `original`. Only the line of that member differs from the ensemble's."""
    # A copy of the leader waits for followers for initLimit, before asking for votes again.
    copy = sandbox.ensemble(THREE, settings=ensemble.settings | {"initLimit": 4}, start=False)[original.sid]
    copy.configure([copy if member is original else member for member in ensemble])
    return copy.spawn()


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.extended
def test_second_process_with_a_myid_is_reported(sandbox, role):
    ensemble = sandbox.ensemble(THREE, settings={"syncLimit": 6, "fastleader.maxNotificationInterval": 400})
    original = ensemble.leader() if role == "leader" else ensemble.followers()[0]
    start_copy(sandbox, ensemble, original)

    def report():
        return next(filter(None, (member.alarms().get("duplicate_id") for member in ensemble)), None)

    assert f"two processes have the myid {original.sid}" in eventually("a member to report the copy", report)


TWO_MACHINES = """
mount -t tmpfs none /run
ip link set lo up
ip netns add copy
ip link add here type veth peer name there netns copy
ip address add 10.0.0.1/24 dev here
ip -n copy address add 10.0.0.2/24 dev there
ip link set here up
ip -n copy link set there up
"$0" server original.cfg 2> original.log &
until grep -q "binding to port" original.log; do sleep 0.1; done
ip netns exec copy "$0" server copy.cfg 2> copy.log
"""


@pytest.mark.namespaces
def test_copy_that_nobody_dials_reports_itself(sandbox):
    """Two machines with one configuration, which lets a member listen on all addresses."""
    members = [f"server.{sid}=10.0.0.1:288{sid}:388{sid}" for sid in (1, 2, 3)]
    for name in ("original", "copy"):
        (sandbox.path / name).mkdir()
        (sandbox.path / name / "myid").write_text("1")
        lines = [f"dataDir={name}", "clientPort=2181", "initLimit=10", "syncLimit=5", "quorumListenOnAllIPs=true"]
        (sandbox.path / f"{name}.cfg").write_text("\n".join(lines + members))
    machines = sandbox.spawn([*UNSHARE, "sh", "-ec", TWO_MACHINES, FERROKEEPER], cwd=sandbox.path)
    reports = {name: sandbox.path / f"{name}.log" for name in ("original", "copy")}

    def has_reported(name):
        assert machines.poll() is None
        return (
            reports[name].exists() and "alarm duplicate_id: two processes have the myid 1" in reports[name].read_text()
        )

    eventually("the copy to report itself", lambda: has_reported("copy"))
    assert not has_reported("original")


# -- DNS --


class NamedMember(Member):
    """Knows the members by name, from a hosts file that the test can change."""

    @property
    def line(self):
        return super().line.replace("127.0.0.1", f"member-{self.sid}", 1)

    def command(self):
        mounts = 'for file in hosts nsswitch.conf; do mount --bind "$0/$file" "/etc/$file"; done && exec "$@"'
        return [*UNSHARE_MOUNTS, "sh", "-ec", mounts, self.ensemble.directory, *super().command()]


class NamedEnsemble(Ensemble):
    member = NamedMember


@pytest.mark.mounts
@pytest.mark.parametrize("listens_on_all", ["false", "true"])
def test_election_works_while_dns_is_away(sandbox, listens_on_all):
    settings = {"quorumListenOnAllIPs": listens_on_all}
    ensemble = sandbox.ensemble(THREE, settings=settings, cls=NamedEnsemble, start=False)
    hosts, localhost = ensemble.directory / "hosts", "127.0.0.1 localhost\n"
    hosts.write_text(localhost + "".join(f"127.0.0.1{member.sid} member-{member.sid}\n" for member in ensemble))
    (ensemble.directory / "nsswitch.conf").write_text("hosts: files\n")
    leader = ensemble.start().leader()

    hosts.write_text(localhost)
    leader.kill()
    ensemble.leader().session().create("/without-dns")
    ensemble.wait_serving()
    assert any("using its last address" in member.log() for member in ensemble.running())


# -- one server --


def test_sequence_counter_warns_halfway(sandbox):
    server = sandbox.server(prometheus.settings(), "ferrokeeper", admin=True, start=False)
    server.configure()
    parents = [znode(path, cversion=2**30 - 1) for path in ("/app/locks", "/app/young")]
    write_java_files(server.data, 5, [znode("/app"), *parents])
    session = server.start().session()

    session.create("/app/locks/lock-", flags=SEQUENTIAL)
    assert_shown_everywhere(sandbox, server, "sequence_counter", "warning", '"/app/locks"')
    alarms = {
        alarm["name"]: alarm for alarm in json.loads(status(sandbox, server, "--output", "json").stdout)["alarms"]
    }
    assert alarms["sequence_counter"]["text"].endswith(': "/app/locks"')

    acl = struct.pack(">ii", 1, NOT_READABLE) + text("world") + text("anyone")
    assert session.write(SET_ACL, text("/app") + acl + struct.pack(">i", -1))[0] == 0
    assert "/app/locks" not in server.alarms()["sequence_counter"] + dashboard(server)["sequence_counter"]["text"]

    session.delete(f"/app/locks/lock-{2**30 - 1}")
    session.delete("/app/locks")
    wait_cleared(server, "sequence_counter")


def test_full_server_stays_ready_for_deletes(sandbox):
    server = sandbox.server(prometheus.settings() | {"memory.limit": "128m"}, "ferrokeeper", admin=True)
    session, created = server.session(), 0
    while session.write(CREATE, create_body(f"/{created}", bytes(500_000), 0))[0] == 0:
        created += 1
    assert_shown_everywhere(sandbox, server, "writes_refused", "critical", "refusing writes")
    assert_shown_everywhere(sandbox, server, "memory_low", "warning", "delete znodes")
    assert readiness(server) == (200, "ready")

    for number in range(created):
        session.delete(f"/{number}")
    wait_cleared(server, "writes_refused")
    wait_cleared(server, "memory_low")


class ServerOnSmallDisk(Server):
    def command(self):
        self.data.mkdir()
        mount = 'mount -t tmpfs -o size=256m none "$0" && exec "$@"'
        return [*UNSHARE_MOUNTS, "sh", "-c", mount, self.data, *super().command()]


@pytest.mark.mounts
def test_full_disk_raises_alarms(sandbox):
    server = sandbox.server(prometheus.settings(), "ferrokeeper", admin=True, cls=ServerOnSmallDisk)
    filler = Path(f"/proc/{server.process.pid}/root{server.data}/filler")
    with open(filler, "wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(filler).free - (1 << 20))
    assert_shown_everywhere(sandbox, server, "writes_refused", "critical", "disk space")
    assert_shown_everywhere(sandbox, server, "disk_low", "warning", "free space where dataLogDir is")
    assert readiness(server) == (200, "ready")
    filler.unlink()
    wait_cleared(server, "writes_refused")


@pytest.mark.mounts
def test_client_log_leaves_the_last_space_alone(sandbox):
    server = sandbox.server(prometheus.settings(), "ferrokeeper", admin=True, cls=ServerOnSmallDisk)
    data = Path(f"/proc/{server.process.pid}/root{server.data}")
    with open(data / "filler", "wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(data).free - (12 << 20))
    assert_shown_everywhere(sandbox, server, "writes_refused", "critical", "disk space")
    # The open file outlives the server's mount.
    with open(data / "ferrokeeper/clients", "a+") as client_log:
        server.session().close()
        server.stop()
        assert client_log.read() == ""


def test_vanished_snapshot_raises_an_alarm(sandbox):
    server = sandbox.server(prometheus.settings(), "ferrokeeper", admin=True)
    server.session().create("/a")
    assert metric(server, "files_lost") == 0
    (server.data / "version-2/snapshot.0").unlink()
    assert_shown_everywhere(sandbox, server, "files_lost", "warning", "snapshot")


@pytest.mark.extended
def test_failing_snapshots_raise_an_alarm_and_share_one_log(sandbox):
    server = sandbox.server(prometheus.settings() | {"snapCount": 20}, "ferrokeeper", admin=True)
    health = lambda: sandbox.run([FERROKEEPER, "ensemble", "--server", server.connect_string], check=False).stdout
    # A snapshot fails at its end if a directory has its name.
    obstacles = [server.data / f"version-2/snapshot.{zxid:x}" for zxid in range(1, 300)]
    for obstacle in obstacles:
        obstacle.mkdir()
    session = server.session()
    for _ in range(20):
        session.set("/", b"")

    def write_and_look():
        session.set("/", b"")
        return "snapshots_failing" in server.alarms()

    eventually("the alarm", write_and_look, interval=0.5)
    assert_shown_everywhere(sandbox, server, "snapshots_failing", "critical", "Is a directory")
    assert "DEGRADED" in health()
    assert len(list(server.data.glob("version-2/log.*"))) == 2

    for obstacle in obstacles:
        obstacle.rmdir()
    wait_cleared(server, "snapshots_failing")
    assert "Snapshot taken" in server.log() and "HEALTHY" in health()


def test_slow_disk_raises_an_alarm(sandbox):
    server = sandbox.server({"fsync.warningthresholdms": 20}, "ferrokeeper", start=False)
    server.set_disk_faults()
    session = server.start().session()
    server.set_disk_faults(slow_ms=40)
    for number in range(3):
        session.create(f"/{number}")
    assert "dataLogDir" in server.wait_alarm("slow_disk")


def test_sighup_reloads_certificates(sandbox):
    key_store, port = sandbox.path / "key.pem", free_port()
    key_store.write_bytes((CERTIFICATES / "expired.pem").read_bytes())
    settings = {"secureClientPort": port, "secureClientPortAddress": "127.0.0.1", "ssl.clientAuth": "none"}
    settings |= {"ssl.keyStore.location": key_store} | prometheus.settings()
    server = sandbox.server(settings, "ferrokeeper", admin=True)
    assert_shown_everywhere(sandbox, server, "certificate_expiring", "warning", "for clients expired")

    def certificate():
        with contextlib.suppress(ConnectionError):
            return ssl.get_server_certificate(("127.0.0.1", port), timeout=PATIENCE)

    expired, connection = eventually("the TLS port", certificate), server.connect()
    key_store.write_text("nonsense")
    server.process.send_signal(signal.SIGHUP)
    server.wait_log("cannot be used")
    assert certificate() == expired

    key_store.write_bytes((CERTIFICATES / "server.pem").read_bytes())
    server.process.send_signal(signal.SIGHUP)
    wait_cleared(server, "certificate_expiring")
    assert certificate() not in (None, expired)
    assert connection.exists("/")


def test_server_goes_on_after_sighup_and_sigquit(sandbox):
    server = sandbox.server(kind="ferrokeeper")
    connection = server.connect()
    server.process.send_signal(signal.SIGHUP)
    server.wait_log("SIGHUP")
    server.process.send_signal(signal.SIGQUIT)
    server.wait_log('"checkpoint": ')
    assert connection.exists("/")
    assert server.stop() == 0


@pytest.mark.extended
def test_long_installation_of_a_snapshot_is_no_slow_disk(start_ensemble):
    ensemble = start_ensemble(THREE, settings={"initLimit": 1000, "syncLimit": 1000})
    session, member = ensemble.leader().session(), ensemble.followers()[0]
    member.stop()
    member.wipe()
    for number in range(100):
        session.create(f"/{number}", bytes(1_000_000))

    # The installation has an fsync for every 4 MiB, and so takes over 7 s.
    member.set_disk_faults(slow_ms=300)
    member.start()
    assert any(path.stat().st_size > 100_000_000 for path in member.data.glob("version-2/snapshot.*"))
    assert "a write to the log has been waiting" not in member.log()
