"""SASL with DIGEST-MD5, for clients and between members, in ensembles of Ferrokeeper and Java servers."""

import re
import subprocess

import pytest
from puresasl.client import SASLClient

from harness import jaas, trees
from harness.session import Session
from harness.waiting import eventually
from harness.wire import blob
from security import calls, java_cli
from security.sasl import (
    BOB_PASSWORD,
    CLIENT_ACCOUNTS,
    ENABLED,
    LEARNERS_REQUIRE,
    MEMBER_PASSWORD,
    NO_FIPS,
    REQUIRED,
    SUPER_PASSWORD,
    WRONG_PASSWORD,
    SaslEnsemble,
    quorum_sections,
)
from security.servers import SASL_PROVIDER

SECRETS = [MEMBER_PASSWORD, WRONG_PASSWORD.replace("\\", ""), BOB_PASSWORD, SUPER_PASSWORD]


def mix(participants, observers="", release=False):
    """The parameters `kinds` and `observers`. The first participant leads."""
    marks = [pytest.mark.java, *([pytest.mark.release] if release else [])]
    name = "+".join(filter(None, (participants, observers)))
    return pytest.param(participants.split(","), observers.split(), marks=marks, id=name)


def for_mixes(*mixes):
    return pytest.mark.parametrize(("kinds", "observers"), mixes)


def write_through_each(ensemble, name):
    for server in ensemble.running():
        path, session = f"/{name}-{server.sid}", server.session()
        session.ensure(path, server.kind.encode())
        assert session.get(path)[0] == server.kind.encode()
        session.close()


def wait_log_match(server, pattern):
    eventually(f"{pattern!r} in the log of {server}", lambda: re.search(pattern, server.log()))


def assert_no_password_logged(ensemble):
    for log in ensemble.directory.glob("*/run*.log"):
        text = log.read_text(errors="replace")
        assert [secret for secret in SECRETS if secret in text] == [], log


def start_all_but_one(ensemble):
    """Returns the member that is not started, and the others."""
    outsider, *others = ensemble.participants()
    for server in others:
        server.spawn()
    ensemble.wait_serving()
    return outsider, others


# -- between members --


@for_mixes(
    mix("ferrokeeper,java,java-3.8", "java-3.9"),
    mix("java,ferrokeeper,java-3.8", "ferrokeeper", release=True),
    mix("java-3.8,ferrokeeper,ferrokeeper", "ferrokeeper", release=True),
)
def test_members_authenticate_also_after_failover(start_ensemble, kinds, observers):
    ensemble = start_ensemble(kinds, observers, REQUIRED, cls=SaslEnsemble)
    write_through_each(ensemble, "before")
    leader = ensemble.leader()
    for server in ensemble:
        peer = "learner" if server is leader else "server"
        server.wait_log(f"Successfully completed the authentication using SASL. {peer} addr")
    leader.kill()
    ensemble.wait_serving()
    write_through_each(ensemble, "after")
    leader.spawn()
    ensemble.wait_serving()
    ensemble.wait_equal_zxid()
    trees.compare(ensemble)
    assert_no_password_logged(ensemble)


@for_mixes(
    mix("ferrokeeper,java,java"),
    mix("java,ferrokeeper,ferrokeeper"),
    mix("ferrokeeper,java-3.8,java-3.8", release=True),
)
def test_member_with_wrong_password_is_refused(start_ensemble, kinds, observers):
    """A member that dials the outsider first is never shown the password, so either of the others may refuse it."""
    ensemble = start_ensemble(kinds, observers, REQUIRED, cls=SaslEnsemble, start=False)
    outsider, others = start_all_but_one(ensemble)
    outsider.password = WRONG_PASSWORD
    outsider.spawn()
    refusal = "Failed to authenticate using SASL|Exception handling connection"
    if others[0].kind == "ferrokeeper":
        refusal = 'user "member" gave a wrong password'
    eventually(f"{refusal!r} in a log", lambda: any(re.search(refusal, server.log()) for server in others))
    if outsider.kind == "ferrokeeper":
        wait_log_match(outsider, "SASL authentication against server addr .* failed")
    assert outsider.mode() is None

    outsider.kill()
    outsider.password = MEMBER_PASSWORD
    ensemble.wait_serving(outsider.spawn())
    write_through_each(ensemble, "after")
    assert_no_password_logged(ensemble)


@for_mixes(mix("ferrokeeper,java,java"), mix("java,ferrokeeper,ferrokeeper", release=True))
def test_member_without_sasl_is_refused(start_ensemble, kinds, observers):
    ensemble = start_ensemble(kinds, observers, REQUIRED, cls=SaslEnsemble, start=False)
    outsider, others = start_all_but_one(ensemble)
    outsider.settings = dict.fromkeys(REQUIRED)
    outsider.spawn()
    for server in others:
        if server.kind == "ferrokeeper":
            server.wait_log("Learner not trying to authenticate and authentication is required")
    assert outsider.mode() is None

    outsider.kill()
    outsider.settings = {}
    outsider.configure()
    ensemble.wait_serving(outsider.spawn())
    assert_no_password_logged(ensemble)


@pytest.mark.java
def test_rolling_upgrade_to_sasl_keeps_session_and_writes(start_ensemble):
    # Not Java 3.8: if its disk is slow when the leader stops, it loses writes at its next restart (ZOOKEEPER-4409).
    ensemble = start_ensemble(["ferrokeeper", "java", "java-3.9"], cls=SaslEnsemble)
    session = Session(lambda: [server.port for server in ensemble.running()], 60_000)
    session.ensure("/rollout")
    written = set()
    for stage in (ENABLED, LEARNERS_REQUIRE, REQUIRED):
        ensemble.settings |= stage
        for server in ensemble:
            server.stop()
            server.configure()
            server.spawn()
            ensemble.wait_serving()
            for _ in range(5):
                session.ensure(f"/rollout/{len(written)}")
                written.add(str(len(written)))

    def missing(session):
        session.sync()
        names = written - set(session.children("/rollout"))
        session.close()
        return names

    assert not missing(session), {str(server): missing(server.session()) for server in ensemble}
    ensemble.wait_equal_zxid()
    trees.compare(ensemble)
    assert_no_password_logged(ensemble)


# -- clients --


@for_mixes(mix("ferrokeeper"), mix("java,ferrokeeper,ferrokeeper", release=True))
def test_java_client(sandbox, kinds, observers):
    def login(user, password):
        return [jaas.flag(sandbox.path, Client=jaas.digest(username=user, password=password)), NO_FIPS]

    ensemble = sandbox.ensemble(kinds, observers, SASL_PROVIDER, cls=SaslEnsemble)
    for server in ensemble:
        path, address = f"/bob-{server.sid}", server.connect_string
        commands = (f"create {path} secret sasl:bob:cdrwa", f"get {path}", "whoami")
        output = java_cli.run(sandbox, address, login("bob", BOB_PASSWORD), *commands)
        assert "\nsecret\n" in output
        assert "sasl: bob" in output

        assert "Insufficient permission" in java_cli.run(sandbox, address, java_cli.NO_SASL, f"get {path}")

        commands = (f"get {path}", f"delete {path}", f"stat {path}")
        output = java_cli.run(sandbox, address, login("super", SUPER_PASSWORD), *commands)
        assert "\nsecret\n" in output
        assert "Node does not exist" in output

        # The client's event thread prints the outcome, so the client must keep running until then.
        command = java_cli.command(sandbox, address, login("bob", WRONG_PASSWORD))
        log = sandbox.path / f"refused{server.sid}.log"
        with sandbox.spawn(command, log=log.stem, stdin=subprocess.PIPE) as client:
            try:
                outcome = eventually(
                    "an outcome", lambda: re.search("state:(AuthFailed|SaslAuthenticated)", log.read_text())
                )
            finally:
                client.kill()
        assert outcome[1] == "AuthFailed"
        if server.kind == "ferrokeeper":
            server.wait_log('failed to SASL authenticate: user "bob" gave a wrong password')
    assert_no_password_logged(ensemble)


# -- fips-mode: unlike ZooKeeper 3.9.6, Ferrokeeper refuses DIGEST-MD5 only if the setting is explicitly true --

when_md5_is_allowed = pytest.mark.parametrize(
    ("fips_mode", "warnings"), [(None, 1), ("false", 0)], ids=["unset", "false"]
)


def fips_warnings(server):
    return [line for line in server.log().splitlines() if " WARN " in line and "fips-mode=false" in line]


def start_with_client_accounts(sandbox, fips_mode):
    flags = [jaas.flag(sandbox.path, Server=CLIENT_ACCOUNTS)]
    return sandbox.server(SASL_PROVIDER | {"fips-mode": fips_mode}, "ferrokeeper", flags=flags)


@when_md5_is_allowed
def test_clients_authenticate_unless_fips_mode_is_true(sandbox, fips_mode, warnings):
    server = start_with_client_accounts(sandbox, fips_mode)
    for number in range(2):
        bob = calls.Caller(server.port)
        sasl = SASLClient("zk-sasl-md5", "zookeeper", "DIGEST-MD5", username="bob", password=BOB_PASSWORD)
        challenge = bob.do("sasl", blob(b"")).blob()
        sasl.process(bob.do("sasl", blob(sasl.process(challenge))).blob())
        assert sasl.complete
        bob.do("create", calls.create(f"/n{number}", calls.acl((calls.ALL, "sasl", "bob"))))
        bob.do("getData", calls.watched(f"/n{number}"))
    server.stop()
    assert len(fips_warnings(server)) == warnings


def test_clients_are_refused_if_fips_mode_is_true(sandbox):
    server = start_with_client_accounts(sandbox, "true")
    client = calls.Caller(server.port)
    assert client.error("sasl", blob(b"")) == calls.AUTH_FAILED
    assert client.is_closed()
    server.wait_log("DIGEST-MD5 is refused in FIPS mode")


@when_md5_is_allowed
@pytest.mark.parametrize("more_sections", [{}, {"Server": CLIENT_ACCOUNTS}], ids=["members", "members_and_clients"])
def test_members_authenticate_unless_fips_mode_is_true(sandbox, more_sections, fips_mode, warnings):
    flags = [jaas.flag(sandbox.path, **quorum_sections(), **more_sections)]
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=REQUIRED | {"fips-mode": fips_mode}, flags=flags)
    write_through_each(ensemble, "n")
    for server in ensemble:
        server.stop()
        assert "Successfully completed the authentication using SASL" in server.log()
        assert len(fips_warnings(server)) == warnings


def test_member_does_not_start_if_fips_mode_is_true(sandbox):
    flags = [jaas.flag(sandbox.path, **quorum_sections())]
    ensemble = sandbox.ensemble(
        ["ferrokeeper"] * 3, settings=REQUIRED | {"fips-mode": "true"}, flags=flags, start=False
    )
    member = ensemble[1].spawn()
    assert member.wait_exit() != 0
    assert re.search("DIGEST-MD5.*fips-mode", member.log())
