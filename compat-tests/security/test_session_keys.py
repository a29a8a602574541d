"""Session passwords from a secret that the members share. `clients/session_keys` takes real clients through a change."""

import contextlib
import gzip
import json

import pytest

from ensemble.upgrade.previous import previous_release
from harness import jaas
from harness.project import FERROKEEPER
from harness.server import SUPER_PASSWORD, ferrokeeper
from harness.session import EPHEMERAL
from harness.waiting import eventually
from harness.wire import Lost, Refused, blob
from operations.members.tool import Tool
from security import calls, digest_md5
from security.servers import SASL_PROVIDER
from security.session_keys import ZOOKEEPER, derived_key, guessed, key_file, keys, password, phases

THREE = ["ferrokeeper"] * 3


@pytest.fixture
def key(sandbox):
    return key_file(sandbox, "first")


def restart(member, settings):
    member.stop()
    member.edit(settings)
    member.spawn()
    member.ensemble.wait_serving()


def resume(server, session):
    """Tries until the server responds, which it does not during an election."""

    def attempt():
        with contextlib.suppress(Lost):
            return server.connect(session=session)

    return eventually(f"{server} to respond", attempt)


def assert_refuses(server, session):
    with pytest.raises(Refused):
        resume(server, session)


def says(sandbox, member, *texts):
    """Waits until the output of `ensemble` has all these texts."""
    Tool(sandbox, member).until([], lambda done: all(text in " ".join(done.stdout.split()) for text in texts))


def test_guessed_password_works_without_a_key(sandbox):
    server = sandbox.server()
    server.connect(session=guessed(server.connect().session)).close()


def test_stranger_cannot_take_a_session_where_logins_are_required(sandbox, key):
    settings = keys(key) | SASL_PROVIDER | {"sessionRequireClientSASLAuth": "true"}
    server = sandbox.server(
        settings, "ferrokeeper", flags=[jaas.flag(sandbox.path, Server=jaas.digest(user_orders="a"))]
    )
    owner = server.connect()
    _, challenge = owner.call(calls.OP["sasl"], blob(b""))
    owner.call(calls.OP["sasl"], blob(digest_md5.response(challenge.blob(), "orders", "a", uri=digest_md5.CLIENT_URI)))
    owner.create("/lock", flags=EPHEMERAL)

    assert_refuses(server, guessed(owner.session))
    for wrong in (b"", owner.session.password[:1], server.connect().session.password):
        assert_refuses(server, owner.session._replace(password=wrong))
    assert owner.exists("/lock")


@pytest.mark.parametrize("local_sessions", ["false", "true"])
def test_wrong_password_leaves_the_owner_connected_across_an_election(sandbox, key, local_sessions):
    ensemble = sandbox.ensemble(THREE, ["ferrokeeper"], keys(key) | {"localSessionsEnabled": local_sessions})
    owner = ensemble[1].connect(60_000)
    for member in ensemble:
        assert_refuses(member, guessed(owner.session))
    ensemble.leader().kill()
    for member in ensemble.running():
        assert_refuses(member, guessed(owner.session))
    assert owner.exists("/")
    assert resume(ensemble[1], owner.session).session.password == password(key, owner.session.id)


@pytest.mark.extended
def test_read_only_member_checks_the_password(sandbox, key):
    settings = keys(key) | {"readonlymode.enabled": "true", "localSessionsEnabled": "true"}
    member = sandbox.ensemble(THREE, settings=settings, start=False)[1].spawn()
    eventually("read-only mode", lambda: member.mode() == "read-only")
    owner = member.connect(read_only=True)
    with pytest.raises(Refused):
        member.connect(session=guessed(owner.session), read_only=True)
    assert owner.exists("/")
    assert member.connect(session=owner.session, read_only=True).exists("/")


@pytest.mark.extended
def test_wrong_password_does_not_keep_the_owner_from_a_drained_member(sandbox, key):
    ensemble = sandbox.ensemble(THREE, settings=keys(key))
    drained = ensemble[1]
    Tool(sandbox, drained).succeeds("drain", drained.sid)
    session = ensemble[2].connect(60_000).session
    for attempt in (session, guessed(session)):
        with pytest.raises(Lost):
            drained.connect(session=attempt)
    assert drained.connect(session=session).exists("/")


@pytest.mark.extended
def test_session_moves_between_all_members_during_every_change(sandbox, key):
    ensemble = sandbox.ensemble(THREE)
    session = ensemble[1].connect(60_000).session
    known = [ZOOKEEPER, key, key_file(sandbox, "second")]
    for settings in phases(*known, ZOOKEEPER):
        for restarted in ensemble:
            restart(restarted, settings)
            for member in ensemble:
                session = resume(member, session).session
        assert session.password == password(settings["sessionKey.issue"], session.id)
        for dropped in set(known) - set(settings.values()):
            assert_refuses(ensemble[1], session._replace(password=password(dropped, session.id)))


@pytest.mark.extended
def test_ensemble_predicts_and_shows_an_overwritten_key(sandbox, key):
    ensemble = sandbox.ensemble(THREE, settings=keys(key))
    member, tool = ensemble[1], Tool(sandbox, ensemble[2])
    own = member.write("own.key", key.read_text().strip())
    restart(member, keys(own))
    assert "session key" not in tool.succeeds("--may-stop", 1).stdout

    own.write_text("too short")
    tool.refuses("it might not come back", "--may-stop", 1)
    own.write_text(key_file(sandbox, "second").read_text())
    tool.refuses("would expire sessions", "--may-stop", 1)
    restart(member, {})
    assert_refuses(member, ensemble[2].connect().session)
    says(
        sandbox,
        member,
        "DEGRADED",
        "between servers 1 and 2",
        f"server 3: uses the session key {password(key, 0)[:4].hex()}",
    )
    tool.refuses("would expire sessions", "--may-stop", 2)
    tool.succeeds("--may-stop", 1)

    own.write_text(key.read_text())
    tool.succeeds("--may-stop", 1)
    restart(member, {})
    resume(member, ensemble[2].connect().session)


@pytest.mark.parametrize(
    "other", [pytest.param("java", marks=pytest.mark.java), pytest.param("previous", marks=pytest.mark.release)]
)
@pytest.mark.timeout(5400)  # may build the previous release
def test_session_survives_the_way_back(sandbox, key, other):
    binary = previous_release().binary if other == "previous" else None
    ensemble = sandbox.ensemble(THREE, settings=keys(key))
    session = ensemble[1].connect(60_000).session
    for settings in phases(key, ZOOKEEPER):
        for member in ensemble:
            restart(member, settings)
        session = resume(ensemble[2], session).session
    old = ensemble[1]
    old.stop()
    if other == "java":
        old.kind = "java"
    else:
        old.binary = binary
    restart(old, {})
    resume(old, session)


@pytest.mark.java
def test_ensemble_shows_a_java_member(sandbox, key):
    ensemble = sandbox.ensemble(["ferrokeeper", "ferrokeeper", "java"], settings=keys(ZOOKEEPER, key))
    old, new = ensemble[1], ensemble[2]
    says(sandbox, new, "HEALTHY", "server 1: uses the session key zookeeper, because Java knows no other")
    new.edit(keys(key, ZOOKEEPER))
    Tool(sandbox, new).refuses("would expire sessions", "--may-stop", new.sid)
    restart(new, {})
    says(sandbox, new, "DEGRADED", "between servers 1 and 2")
    assert_refuses(old, new.connect().session)


def test_reload_changes_no_key(sandbox, key):
    server = sandbox.server(keys(key), "ferrokeeper")
    session = server.connect().session
    key.write_text(key_file(sandbox, "second").read_text())
    server.reload(keys(key, ZOOKEEPER))
    assert "waits for a restart to apply sessionKey.accept" in server.log()
    assert_refuses(server, guessed(session))
    assert server.connect(session=session).session == session


@pytest.mark.parametrize("setting", keys(None))
@pytest.mark.parametrize("content", [None, "hush" + " " * 40, "hush" * 2000], ids=["missing", "short", "long"])
def test_unusable_key_stops_the_start(sandbox, setting, content):
    file = sandbox.path / "key"
    if content:
        file.write_text(content)
    server = sandbox.server({setting: file}, "ferrokeeper", start=False)
    assert server.spawn().wait_exit() != 0
    check = sandbox.run([FERROKEEPER, "config", "check", server.config], check=False)
    assert check.returncode != 0 or content is None
    for output in (server.log(), check.stdout + check.stderr):
        assert f"{setting}: {file} " in output and "hush" not in output


@pytest.mark.extended
def test_no_output_has_the_secret(sandbox, key):
    member = sandbox.ensemble(THREE, settings=keys(key), admin=True)[1]
    session = member.connect().session
    assert_refuses(member, guessed(session))
    member.reload()
    archive = sandbox.path / "report.tar.gz"
    sandbox.run([FERROKEEPER, "report", archive, "--server", member.config, "--auth", f"digest:{SUPER_PASSWORD}"])
    texts = [member.four_letter(word) for word in ("conf", "envi", "cons", "dump", "mntr", "rprt", "mbrs")]
    texts += [member.log(), ferrokeeper("config", "check", member.config)]
    commands = ("configuration", "initial_configuration", "system_properties", "environment")
    texts += [json.dumps(member.http("GET", f"/commands/{command}").json()) for command in commands]
    output = "".join(texts).encode() + gzip.decompress(archive.read_bytes())
    assert bytes(key) in output
    for secret in (key.read_bytes().strip(), derived_key(key), session.password):
        assert secret not in output and secret.hex().encode() not in output
        assert not member.on_disk(secret)
