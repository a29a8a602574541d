"""Credentials are neither shown nor sent to strangers, and `ensemble` warns of members' ports that are still open."""

import gzip
import select
import socket

import pytest

from harness.authority import Authority
from harness.ensemble import Ensemble
from harness.ports import free_ports
from harness.project import FERROKEEPER
from harness.server import SUPER_PASSWORD, ferrokeeper
from harness.session import EPHEMERAL, SEQUENTIAL
from harness.waiting import PATIENCE, eventually
from harness.wire import blob, text
from operations.health import OURS, MemberOnOwnHost, UsualEnsemble, shown
from security import calls, peers
from security.calls import ALL, READ, Caller, acl
from security.servers import start_sole_member

AUTH = 100
TOKEN = "s3cr3t-t0ken"
STRANGER = "127.0.0.9"
AS_SUPER = ("--auth", f"digest:{SUPER_PASSWORD}")


def test_digest_login_without_a_colon_is_hidden(sandbox):
    server = start_sole_member(sandbox, {"audit.enable": "true"}, "ferrokeeper")
    expiring = server.connect(4000)
    expiring.send(AUTH, bytes(4) + text("digest") + text(TOKEN))
    expiring.frame()
    expiring.drop()
    application = Caller(server.port, TOKEN, SUPER_PASSWORD)
    application.do("create", calls.create("/jobs"))
    application.do("setACL", calls.set_acl("/jobs", acl((ALL, "auth", ""), (READ, "world", "anyone"))))
    application.do("create", calls.create("/jobs/lock-", flags=EPHEMERAL | SEQUENTIAL))
    application.do("reconfig", calls.reconfig("server.2=127.0.0.1:{}:{}:observer;{}".format(*free_ports(3))))
    application.do("reconfig", calls.reconfig(leaving="2"))

    def tool(*arguments):
        return sandbox.run([FERROKEEPER, *arguments, "--server", server.connect_string]).stdout

    tool("log-level", "set", "debug", "--auth", f"digest:{TOKEN}")
    eventually("an expiry for the report", lambda: f"{expiring.session.id:x}" in tool("session"), interval=0.5)
    tool("report", archive := sandbox.path / "report.tar.gz")
    server.wait_log("operation=reconfig")
    outputs = {
        "top": tool("top", "--once", "--output", "json"),
        "lock": tool("lock", "/jobs", "--output", "json"),
        "session": tool("session", hex(application.session.id), "--output", "json"),
        "history": ferrokeeper("history", server.config),
        "report": gzip.decompress(archive.read_bytes()).decode(errors="replace"),
        "clients": server.http("GET", "/dashboard/api/sessions").body.decode(),
        "znode": server.http("GET", "/dashboard/api/node?path=/jobs").body.decode(),
        "log": server.log(),
    }
    assert [name for name, output in outputs.items() if "(hidden)" not in output] == []
    outputs |= {word: server.four_letter(word) for word in ("cons", "dump", "stat")} | {"events": tool("events")}
    assert [name for name, output in outputs.items() if TOKEN in output] == []


@pytest.mark.parametrize("reconfig", ["false", "true"])
def test_forged_notification_leads_no_tool_to_a_stranger(sandbox, reconfig):
    first, _, third = ensemble = sandbox.ensemble(
        OURS, settings={"reconfigEnabled": reconfig}, cls=UsualEnsemble, admin=True
    )
    # A running member would soon correct the forgery.
    third.stop()
    ensemble.leader()
    first.session().ensure("/a")
    traps = [socket.create_server((STRANGER, port)) for port in (third.port, third.election_port)]
    for trap in traps:
        sandbox.on_close(trap.close)

    lines = [first.line, ensemble[2].line, third.line.replace("127.0.0.1", STRANGER), "version=900000000"]
    vote = peers.notification(peers.FOLLOWING, 2, config="\n".join(lines).encode())[4:]
    with socket.create_connection(("127.0.0.1", first.election_port)) as forger:
        forger.sendall(peers.initial_message(3, f"{STRANGER}:{third.election_port}"))
        forger.sendall(blob(vote + f"ferrokeeperclient={STRANGER}:{third.port}\n".encode()))
        eventually("the forged address", lambda: STRANGER in first.four_letter("rprt"))

    for command in (
        ["top", "--once"],
        ["slow"],
        ["log-level"],
        ["ensemble", "rebalance"],
        ["backup", sandbox.path / "backup"],
    ):
        done = sandbox.run([FERROKEEPER, *command, "--server", first.connect_string, *AS_SUPER], check=False)
        assert done.returncode in (0, 1), done
    assert first.http("GET", "/dashboard/api/slow", headers={"Authorization": f"digest {SUPER_PASSWORD}"}).status == 200
    assert select.select(traps, [], [], 0)[0] == []


class MemberWithClientNetwork(MemberOnOwnHost):
    @property
    def line(self):
        return super().line.replace(self.host, "127.0.0.1")


class EnsembleWithClientNetwork(Ensemble):
    member = MemberWithClientNetwork


def test_operator_names_the_hosts_of_a_separate_client_network(sandbox):
    addresses = ["{}:{}".format(*member.address) for member in sandbox.ensemble(OURS, cls=EnsembleWithClientNetwork)]
    shown(sandbox, addresses[0], "healthy", ["serving"] * 3)
    done = sandbox.run([FERROKEEPER, "top", "--once", "--server", addresses[0]], check=False)
    assert "add that address to --server" in done.stdout + done.stderr
    assert "Members: 3 of 3" in ferrokeeper("top", "--once", "--server", ",".join(addresses))


@pytest.mark.openssl
def test_ensemble_names_the_member_that_still_has_port_unification(sandbox):
    authority = Authority(sandbox)
    settings = {
        "sslQuorum": "true",
        "ssl.quorum.keyStore.location": authority.issue("member", "IP:127.0.0.1"),
        "ssl.quorum.trustStore.location": authority.certificate,
    }
    ensemble = sandbox.ensemble(OURS, settings=settings, start=False)
    ensemble[2].settings["portUnification"] = "true"
    output = ferrokeeper("ensemble", "--server", ensemble.start().connect_string, "--wait", f"{PATIENCE}s")
    [warning] = [line for line in output.splitlines() if "portUnification" in line]
    assert "server 2: portUnification" in warning
