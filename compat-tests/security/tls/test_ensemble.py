"""TLS between the members of an ensemble, and secure client ports in the dynamic configuration."""

import contextlib
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.ports import free_port
from harness.project import FERROKEEPER
from harness.server import SUPER_PASSWORD, four_letter
from harness.waiting import eventually
from security.tls import pki
from security.tls.stores import NETTY, accepts, client_context, connect, listens, quorum_settings, store_settings

pytestmark = [pytest.mark.java, pytest.mark.openssl]

BAD_ARGUMENTS = -8


def check_replication(ensemble, prefix):
    """Writes through every member, and reads all of those writes from every member."""
    data = b"x" * 100_000
    for server in ensemble:
        client = server.connect()
        client.create(f"{prefix}-{server.sid}", data)
        client.close()
    for server in ensemble:
        session = server.session()
        session.sync()
        for writer in ensemble:
            assert session.get(f"{prefix}-{writer.sid}")[0] == data, str(server)
        session.close()


def assert_election_ports_speak_tls(ensemble):
    for server in ensemble:
        with connect(server.election_port) as plain:
            client_context("server").wrap_socket(plain).close()


@pytest.mark.parametrize(
    "kinds", ["ferrokeeper,ferrokeeper,ferrokeeper", "java,ferrokeeper,ferrokeeper", "ferrokeeper,java,java-3.9"]
)
def test_replication_and_failover(start_ensemble, kinds):
    ensemble = start_ensemble(kinds.split(","), settings=quorum_settings())
    check_replication(ensemble, "/before")
    assert_election_ports_speak_tls(ensemble)
    leader = ensemble.leader()
    leader.kill()
    ensemble.leader()
    leader.spawn()
    ensemble.wait_serving()
    check_replication(ensemble, "/after")


@pytest.mark.parametrize("version", [1, 3])
def test_members_and_tools_may_have_the_name_of_their_ca(start_ensemble, sandbox, version):
    """ZooKeeper's gencerts.sh makes such certificates."""
    authority = pki.Pki(sandbox.directory("pki"))
    root = authority.issue("localhost", None, *([pki.IS_CA] if version == 3 else []), version=version)
    ca = sandbox.path / "ca.pem"
    ca.write_text(pki.pem(root.certificate))

    def key_store(issuer):
        holder = authority.issue("localhost", issuer, version=version)
        path = holder.key.with_suffix(".pem")
        path.write_text(holder.key.read_text() + pki.pem(holder.certificate))
        return path

    ensemble = start_ensemble(["ferrokeeper"] * 3, settings={"sslQuorum": "true"} | NETTY, start=False)
    impostor, *members = ensemble
    for server in ensemble:
        own = key_store(None if server is impostor else root)
        server.settings = store_settings(own, ca) | store_settings(own, ca, "ssl.quorum")
        server.settings |= {"secureClientPort": free_port(), "secureClientPortAddress": "127.0.0.1"}
        server.spawn()
    ensemble.wait_serving(*members)
    check_replication(members, "/node")
    members[0].wait_log("election connection of")
    assert impostor.mode() is None

    def dump(server):
        address = f"localhost:{server.settings['secureClientPort']}"
        options = ["--server", address, "--cacert", ca, "--cert", key_store(root)]
        return sandbox.run([FERROKEEPER, "tree", "dump", *options], check=False)

    assert "/node-2" in dump(members[0]).stdout
    assert "does not trust the server's certificate" in dump(impostor).stderr


def test_rolling_upgrade_from_plaintext(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper", "java", "ferrokeeper"], settings=quorum_settings(ssl_quorum="false"))
    check_replication(ensemble, "/plain")
    for stage, (ssl_quorum, port_unification) in enumerate([("false", "true"), ("true", "true"), ("true", "false")]):
        ensemble.settings |= quorum_settings(ssl_quorum=ssl_quorum, port_unification=port_unification)
        for server in ensemble:
            server.stop()
            server.configure()
            server.spawn()
            ensemble.wait_serving()
        check_replication(ensemble, f"/stage{stage}")
    assert_election_ports_speak_tls(ensemble)


@pytest.mark.parametrize(
    ("name", "reason"),
    [("mallory", "election connection of"), ("elsewhere", "the certificate is for elsewhere.example")],
    ids=["other_ca", "other_host"],
)
def test_member_with_wrong_certificate_is_refused(start_ensemble, name, reason):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=quorum_settings(), start=False)
    outsider, *others = ensemble
    for server in others:
        server.spawn()
    ensemble.wait_serving()
    outsider.settings = quorum_settings(name)
    outsider.spawn()
    eventually(f"{reason!r} in a log", lambda: any(reason in server.log() for server in others))
    assert outsider.mode() is None


def test_plaintext_peer_is_refused(start_ensemble):
    member = start_ensemble(["ferrokeeper"] * 3, settings=quorum_settings())[1]
    with connect(member.election_port, 30) as plain, contextlib.suppress(ConnectionError):
        plain.sendall(b"\xff\xff\xff\xff\xff\xff\x00\x00" + bytes(20))
        assert plain.recv(1) == b""
    member.wait_log("Blocked insecure connection attempt")


def members_on_disk(server):
    settings = dict(line.split("=", 1) for line in server.config.read_text().splitlines())
    return Path(settings["dynamicConfigFile"]).read_text()


def serves_tls(port):
    with contextlib.suppress(TimeoutError):
        return accepts(port, client_context("bob"), patience=10)


def wait_closed(*ports):
    eventually(f"the ports {ports} to close", lambda: not any(map(listens, ports)))


def test_reconfig_opens_moves_and_closes_secure_ports(sandbox):
    settings = {"reconfigEnabled": "true", "syncLimit": 120} | NETTY | store_settings("server.pem", "ca.pem")
    ensemble = sandbox.ensemble(["ferrokeeper", "ferrokeeper", "java"], settings=settings, start=False)
    java, ours, leader = ensemble
    followers = (java, ours)
    leader_line = f"{leader.line};127.0.0.1:{free_port()}"
    for server in ensemble:
        server.configure([*followers, SimpleNamespace(line=leader_line)])
    ensemble.start()

    def reconfig(*lines):
        session = leader.session(60_000, auth=SUPER_PASSWORD)
        result = session.reconfig(joining=",".join(lines))
        session.close()
        return result

    def set_ports(plain, secure):
        """Gives the followers these ports, each a dictionary by server, and waits until the ports serve."""
        address = lambda ports, server: f"127.0.0.1:{ports[server]}" if ports else ""
        lines = [
            f"{server.line.split(';')[0]};{address(plain, server)};{address(secure, server)}".rstrip(";")
            for server in followers
        ]
        expected = "\n".join([*lines, leader_line])
        config, _ = reconfig(*lines)
        assert config.partition("\nversion=")[0] == expected
        eventually("the new configuration on disk", lambda: all(members_on_disk(each) == expected for each in ensemble))
        eventually("the secure ports", lambda: all(map(serves_tls, secure.values())))
        eventually("the plaintext ports", lambda: all(four_letter(port, "ruok") == "imok" for port in plain.values()))

    plain = {server: server.port for server in followers}
    first = {server: free_port() for server in followers}
    second = {server: free_port() for server in followers}
    set_ports(plain, first)
    assert f"secureClientPort={first[ours]}\n" in ours.four_letter("conf")

    client = ours.connect(60_000, patience=30)
    set_ports({}, second)
    wait_closed(*plain.values(), *first.values())
    assert client.socket.recv(1) == b"", "a connection closes with its port"

    ours.stop()
    ours.spawn()
    status = lambda: sandbox.run([FERROKEEPER, "status", ours.config], check=False).stdout
    eventually("`ferrokeeper status` to report a follower", lambda: "Mode: follower" in status())
    wait_closed(plain[ours])

    set_ports(plain, {})
    wait_closed(second[ours])  # Java does not close a secure port that it did not have at startup.

    # The first secure port is refused while a Java member of unknown release might not understand it.
    reconfig(leader.line)
    assert reconfig(leader_line) == BAD_ARGUMENTS
