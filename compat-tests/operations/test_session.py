"""`ferrokeeper session`: each test stages the end of a session, and the closing sentence must name the cause."""

import contextlib
import ctypes
import json
import re
import signal
import socket
import struct
import subprocess

import pytest

from harness import jaas, wire
from harness.authority import Authority
from harness.project import FERROKEEPER
from harness.server import SUPER_DIGEST, SUPER_PASSWORD, ferrokeeper
from harness.session import EPHEMERAL
from harness.waiting import eventually
from security import calls

OURS = ["ferrokeeper"] * 3
TIMEOUT_MS = 4000
SO_ATTACH_FILTER, BPF_RET = 26, 6
SENTENCES = {
    "alive": "The session is alive",
    "closed": "Nobody's fault: the client closed the session",
    "client_frozen": "the client's fault: .* process was frozen",
    "client_gone": "the client's fault: .* process was killed",
    "client_late": "came back too late",
    "client_not_reading": "the client's fault: .* did not read",
    "disconnected": "the client's fault: .* did not reconnect",
    "network": "the network's fault: .* link was cut .* cannot tell",
    "election": "the ensemble's fault: .* had no leader",
    "disk_stall": "the ensemble's fault: .* stalled disk",
    "member_paused": "the ensemble's fault: .* was paused",
    "member_stopped": "the ensemble's fault: .* stopped or crashed",
    "unknown": "member is probably missing",
}


class Tool:
    def __init__(self, sandbox, address, *options, env=None):
        self.sandbox, self.options, self.env = sandbox, ["--server", address, *options], env

    def run(self, *arguments):
        return self.sandbox.run([FERROKEEPER, "session", *arguments, *self.options], check=False, env=self.env)

    def output(self, condition, *arguments):
        """Asks until the output meets the condition."""
        done = None

        def attempt():
            nonlocal done
            done = self.run(*arguments)
            return done.returncode == 0 and condition(done.stdout)

        eventually(lambda: f"another answer than {done}", attempt, interval=0.3)
        return done.stdout

    def reports(self, *arguments, where=lambda answer: not answer["warnings"]):
        return json.loads(self.output(lambda text: where(json.loads(text)), *arguments, "--output", "json"))["sessions"]

    def expect(self, who, cause):
        self.output(lambda text: re.search(SENTENCES[cause], text.splitlines()[-1]), who)
        return self.reports(who, where=lambda answer: [one["cause"] for one in answer["sessions"]] == [cause])[0]


class Client(wire.Connection):
    """Owns an ephemeral znode, and sends no pings."""

    def __init__(self, server, path, timeout_ms=TIMEOUT_MS):
        super().__init__(server.port, timeout_ms)
        self.id, self.path = hex(self.session.id), self.create(path, flags=EPHEMERAL)
        self.address = "{}:{}".format(*self.socket.getsockname())

    def cut_link(self):
        """The kernel drops every packet for this socket, and so acknowledges none."""
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        program = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RET, 0, 0, 0))
        self.socket.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program)))

    def reset(self):
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.drop()

    def stop_reading(self):
        self.create("/large", bytes(500_000))
        for _ in range(4):
            self.send(wire.GET, wire.text("/large") + b"\0")


@pytest.mark.extended
def test_faults_of_clients_are_told_apart_also_after_a_restart(sandbox):
    ensemble = sandbox.ensemble(OURS, env={"RUST_LOG": "info"})
    leader, (member, other) = ensemble.leader(), ensemble.followers()
    tool = Tool(sandbox, other.connect_string)
    assert tool.reports() == []
    staged = []
    for cause, fault in [
        ("client_frozen", lambda _: None),
        ("client_gone", Client.drop),
        ("client_gone", Client.reset),
        ("network", Client.cut_link),
        ("client_not_reading", Client.stop_reading),
        ("disconnected", lambda client: client.socket.sendall(struct.pack(">i", -5))),
        ("closed", Client.close),
    ]:
        client = Client(member, f"/ephemeral{len(staged)}")
        fault(client)
        staged.append((client, cause))
    frozen, killed, reset, *_, closed = (client for client, _ in staged)

    def check_answers():
        for client, cause in staged:
            report = tool.expect(client.id, cause)
            assert (report["address"], report["paths"]) == (client.address, [client.path])
            assert report["history"][0]["text"] == f"{client.address} connected to server {member.sid}"
        listed = {report["session"] for report in tool.reports()}
        assert listed >= {client.id for client, _ in staged[:-1]} and closed.id not in listed

    check_answers()
    assert re.search(f"{frozen.id} .* {frozen.address} +1 +client_frozen", tool.output(lambda text: "_frozen" in text))
    assert [report["session"] for report in tool.reports(killed.address)] == [killed.id]
    assert len(tool.reports("127.0.0.1")) == len(staged), "the command's own sessions are left out"
    assert tool.reports("--until", "1d") == tool.reports("--since", "2999-01-01") == []
    assert [report["session"] for report in tool.reports(killed.address, "--since", "1d")] == [killed.id]
    assert tool.reports("0x123") == []

    leader.wait_log(f"`ferrokeeper session {frozen.id}` shows why")
    for client, end in [(frozen, "open but silent"), (killed, "closed"), (reset, "reset")]:
        member.wait_log(f"{client.id} has expired. At this server, the connection from {client.address} was {end}")

    for server in ensemble:
        server.stop()
    log = ferrokeeper("history", member.config)
    assert f"expireSession (1 ephemeral nodes) of {frozen.address}\n" in log
    assert f"closeSession (1 ephemeral nodes) by {closed.address}\n" in log
    ensemble.wait_serving(*(server.spawn() for server in ensemble))
    check_answers()

    with pytest.raises(wire.Refused):
        wire.Connection(other.port, session=killed.session)
    tool.expect(killed.id, "client_late")


@pytest.mark.extended
def test_election(sandbox):
    ensemble = sandbox.ensemble(OURS)
    leader, (member, other) = ensemble.leader(), ensemble.followers()
    other.kill()
    client = Client(member, "/ephemeral")
    leader.kill()
    with contextlib.suppress(wire.Lost):
        eventually("the end of the connection", lambda: not client.send(wire.PING))
    ensemble.wait_serving(leader.spawn(), other.spawn(), member)
    report = Tool(sandbox, other.connect_string).expect(client.id, "election")
    assert any(f"server {member.sid} had no leader for" in line["text"] for line in report["history"])


@pytest.mark.extended
def test_stalled_disk(sandbox):
    server = sandbox.server(kind="ferrokeeper", start=False)
    server.set_disk_faults()
    client = Client(server.start(), "/ephemeral", timeout_ms=6000)
    server.set_disk_faults(slow_ms=600_000)
    client.send(wire.CREATE, wire.create_body("/stalled", b"", 0))
    # The alarm takes about two thirds of the timeout, after which a client library gives up.
    server.wait_log("a write to the log has been waiting for")
    client.drop()
    server.set_disk_faults()
    Tool(sandbox, server.connect_string).expect(client.id, "disk_stall")


@pytest.mark.extended
def test_paused_and_stopped_members(sandbox):
    ensemble = sandbox.ensemble(OURS)
    leader, member = ensemble.leader(), ensemble.followers()[0]
    tool, observer = Tool(sandbox, leader.connect_string), leader.session()
    client = Client(member, "/paused")
    member.pause()
    observer.sync()
    eventually("the expiry", lambda: not observer.exists(client.path))
    member.resume()
    tool.expect(client.id, "member_paused")

    client = Client(member, "/stopped")
    member.stop()
    tool.expect(client.id, "unknown")
    eventually("a warning", lambda: f"warning: server {member.sid}: " in tool.run(client.id).stderr)
    member.spawn()
    tool.expect(client.id, "member_stopped")


@pytest.mark.openssl
@pytest.mark.extended
def test_frozen_and_killed_processes_over_tls_and_sasl(sandbox):
    authority = Authority(sandbox)
    store = authority.issue("host", "IP:127.0.0.1")
    settings = authority.server_settings(store) | {
        "ssl.clientAuth": "none",
        "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "sessionRequireClientSASLAuth": "true",
    }
    users = {name: jaas.digest(username=name, password="secret") for name in ("Client", "frozen", "killed")}
    login = jaas.flag(sandbox.path, Server=jaas.digest(**{f"user_{name}": "secret" for name in users}), **users)
    sandbox.server(settings, "ferrokeeper", flags=[login])
    address = f"127.0.0.1:{settings['secureClientPort']}"
    tool = Tool(sandbox, address, "--cacert", authority.certificate, env={"CLIENT_JVMFLAGS": login})
    tls = ["-Dzookeeper.client.secure=true", f"-Dzookeeper.ssl.trustStore.location={authority.certificate}"]
    for user, fault in [("frozen", signal.SIGSTOP), ("killed", signal.SIGKILL)]:
        options = [login, f"-Dzookeeper.sasl.clientconfig={user}", *tls, "-timeout", 2 * TIMEOUT_MS]
        shell = sandbox.spawn([FERROKEEPER, "cli", "-server", address, *options], stdin=subprocess.PIPE)
        tool.expect(user, "alive")
        shell.send_signal(fault)
    assert tool.expect("frozen", "client_frozen")["users"] == ["sasl:frozen"]
    tool.expect("sasl:killed", "client_gone")


@pytest.mark.extended
def test_local_sessions(sandbox):
    member = sandbox.ensemble(OURS, settings={"localSessionsEnabled": "true"}).followers()[0]
    frozen, closed = member.connect(TIMEOUT_MS), member.connect()
    closed.close()
    tool = Tool(sandbox, member.connect_string)
    tool.expect(hex(closed.session.id), "closed")
    tool.expect(str(frozen.session.id), "client_frozen")


def test_rights_of_the_command_and_the_dashboard(sandbox):
    server = sandbox.server({"DigestAuthenticationProvider.superDigest": SUPER_DIGEST}, "ferrokeeper", admin=True)
    tool, root, bob = (
        Tool(sandbox, server.connect_string),
        calls.superuser(server.port),
        calls.Caller(server.port, "bob:pw"),
    )
    bob.do("create", calls.create("/closed", calls.acl((calls.ALL, "auth", ""))))
    for path in ("/closed/secret", "/open"):
        bob.do("create", calls.create(path, flags=EPHEMERAL))

    def dashboard():
        return server.http("GET", "/dashboard/api/session?who=bob").json().get("sessions")

    def check_paths(cause):
        for [report] in (tool.reports("bob"), dashboard()):
            assert (report["cause"], report["users"]) == (cause, ["digest:bob"])
            assert (report["ephemerals"], report["paths"]) == (2, ["/open"])
        [report] = tool.reports("bob", "--auth", f"digest:{SUPER_PASSWORD}")
        assert sorted(report["paths"]) == ["/closed/secret", "/open"]

    check_paths("alive")
    [report] = Tool(sandbox, f"{server.connect_string}/closed").reports("bob", "--auth", f"digest:{SUPER_PASSWORD}")
    assert report["paths"] == ["/secret"]
    bob.close()
    check_paths("closed")
    root.do("delete", calls.versioned("/closed"))
    check_paths("closed")
    server.stop()
    server.start()
    check_paths("closed")

    root = calls.superuser(server.port)
    root.do("setACL", calls.set_acl("/", calls.acl((calls.ALL & ~calls.ADMIN, "world", "anyone"))))
    eventually("the refusal", lambda: "all permissions on the root" in tool.run("bob").stderr)
    assert dashboard() is None


def test_unlisted_ephemerals_are_counted(sandbox):
    server = sandbox.server({"closeSessionTxn.enabled": "false"}, "ferrokeeper")
    client = Client(server, "/unlisted", timeout_ms=30_000)
    client.close()
    report = Tool(sandbox, server.connect_string).expect(client.id, "closed")
    assert (report["ephemerals"], report["paths"]) == (1, [])


@pytest.mark.extended
def test_reconnects_do_not_displace_an_expiry(sandbox):
    server = sandbox.server({}, "ferrokeeper")
    tool, client = Tool(sandbox, server.connect_string), Client(server, "/held")
    client.drop()
    tool.expect(client.id, "client_gone")
    for _ in range(40):
        with pytest.raises(wire.Refused):
            wire.Connection(server.port, session=client.session)
    tool.expect(client.id, "client_late")
    server.stop()
    assert "refused" not in (server.data / "ferrokeeper/clients-incidents").read_text()
    (server.data / "ferrokeeper/clients").unlink()
    server.start()
    assert tool.expect(client.id, "client_gone")["address"] == client.address


def test_empty_variables_count_as_unset(sandbox):
    server = sandbox.server({}, "ferrokeeper")
    env = {f"FERROKEEPER_{name}": "" for name in ("CACERT", "CERT", "KEY")}
    assert Tool(sandbox, server.connect_string, env=env).run().returncode == 0
