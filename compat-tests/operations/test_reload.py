"""SIGHUP applies some settings to a running server, and closes no connection."""

import json
import signal
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import jaas, wire
from harness.ports import free_port
from harness.project import FERROKEEPER, ROOT
from harness.server import SUPER_PASSWORD, ferrokeeper
from harness.waiting import PATIENCE, eventually
from operations.members.tool import RECONFIG, Tool
from security import calls, digest_md5
from security.calls import ALICE, AUTH_REQUIRED, NO_AUTH, NOBODY, QUOTA_EXCEEDED, Caller
from security.servers import LONG_TIMEOUT_MS, SASL_PROVIDER, start_members, start_standalone

CERTIFICATES = ROOT / "src/security/testdata"
SUPER_KEY, WHITELIST = "DigestAuthenticationProvider.superDigest", "4lw.commands.whitelist"
ENFORCED = {"enforce.auth.schemes": "digest", "enforce.auth.enabled": "true"}
REFUSED = "no setting is changed"


@pytest.fixture
def start(sandbox):
    return lambda settings=None, **options: start_standalone(sandbox, settings, "ferrokeeper", **options)


def read(connection, path="/"):
    """The error code of a read."""
    return connection.call(wire.GET, calls.watched(path))[0]


def report(server, *command):
    return json.loads(ferrokeeper(*command, "--server", server.connect_string, "--output", "json"))


def pending(server):
    notes = report(server, "ensemble", "--wait", "2m")["notes"]
    return [note["text"] for note in notes if note["text"].startswith("waits for")]


def sasl_login(server, user, password):
    """The connection, or None if the login fails."""
    caller = Caller(server.port)
    challenge = caller.do("sasl", wire.blob(b"")).blob()
    response = digest_md5.response(challenge, user, password, uri=digest_md5.CLIENT_URI)
    return None if caller.error("sasl", wire.blob(response)) else caller


def tls_settings(key_store):
    stores = {"ssl.keyStore.location": key_store, "ssl.trustStore.location": CERTIFICATES / "ca.pem"}
    return stores | {"secureClientPort": free_port(), "secureClientPortAddress": "127.0.0.1"}


def connect_as_bob(server):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(CERTIFICATES / "bob.pem")
    if server.mode() == "standalone":
        server.wait_log("clients on")
    transport = lambda *arguments: context.wrap_socket(socket.create_connection(*arguments))
    return wire.Connection(server.settings["secureClientPort"], LONG_TIMEOUT_MS, transport=transport)


@pytest.mark.parametrize("key", ["maxClientCnxns", "maxCnxns"])
def test_limit_applies_to_new_connections(start, key):
    server = start()
    callers = [Caller(server.port) for _ in range(3)]
    server.reload({key: 2})
    with pytest.raises(wire.Lost):
        server.connect()
    assert [read(caller) for caller in callers] == [0, 0, 0]
    server.reload({key: 50})
    assert read(server.connect()) == 0
    assert [line for line in server.four_letter("conf").splitlines() if key in line] == [f"{key}=50"]


def test_whitelist(start):
    server = start({WHITELIST: None})
    server.reload({WHITELIST: "ruok"})
    assert server.four_letter("ruok") == "imok"
    server.reload({WHITELIST: None})
    assert "not in the whitelist" in server.four_letter("ruok")


def test_super_digest_applies_to_new_logins(start):
    server = start()
    former = calls.superuser(server.port)
    former.do("create", calls.create("/secret", NOBODY))
    server.reload({SUPER_KEY: calls.digest_of("super:new")})
    assert read(Caller(server.port, "super:new"), "/secret") == 0
    assert read(Caller(server.port, SUPER_PASSWORD), "/secret") == NO_AUTH
    assert read(former, "/secret") == 0

    ferrokeeper(
        "session", "kill", hex(former.session.id), "--server", server.connect_string, "--auth", "digest:super:new"
    )
    assert former.is_closed()
    server.reload({SUPER_KEY: None})
    assert read(Caller(server.port, "super:new"), "/secret") == NO_AUTH


def test_super_user_by_certificate(start):
    key = "X509AuthenticationProvider.superUser"
    server = start(tls_settings(CERTIFICATES / "server.pem"))
    Caller(server.port).do("create", calls.create("/secret", calls.acl((calls.ALL, "x509", "CN=other"))))
    server.reload({key: r"CN=bob,OU=dev,O=Example\\, Inc"})
    assert read(connect_as_bob(server), "/secret") == 0
    server.reload({key: None})
    assert read(connect_as_bob(server), "/secret") == NO_AUTH


def test_leaders_super_user_by_certificate_writes_through_a_follower(sandbox):
    key = "X509AuthenticationProvider.superUser"
    ensemble = sandbox.ensemble(["ferrokeeper"] * 2, start=False)
    for member in ensemble:
        member.settings |= tls_settings(CERTIFICATES / "server.pem")
    follower, leader = ensemble.start()
    Caller(leader.port).do("create", calls.create("/secret", calls.acl((calls.ALL, "x509", "CN=other"))))
    bob = connect_as_bob(follower)
    for user, error in ((r"CN=bob,OU=dev,O=Example\\, Inc", 0), (None, NO_AUTH)):
        leader.reload({key: user})
        assert bob.call(calls.OP["setData"], calls.set_data("/secret"))[0] == error


def test_jaas_accounts_and_sasl_super_users(sandbox, start):
    server = start(SASL_PROVIDER, flags=[jaas.flag(sandbox.path, Server=jaas.digest(user_bob="old", user_eve="e"))])
    eve = sasl_login(server, "eve", "e")
    eve.do("create", calls.create("/eve", calls.acl((calls.ALL, "sasl", "eve"))))

    jaas.flag(sandbox.path, Server=jaas.digest(user_bob="hush", user_super="listed"))
    assert server.reload().endswith("1 changed")
    assert not sasl_login(server, "bob", "old") and not sasl_login(server, "eve", "e")
    assert read(sasl_login(server, "bob", "hush"), "/eve") == NO_AUTH
    assert read(eve, "/eve") == 0

    server.reload({"superUser.1": "bob", "SASLAuthenticationProvider.superPassword": "hush"})
    assert read(sasl_login(server, "bob", "hush"), "/eve") == 0
    assert sasl_login(server, "super", "hush") and not sasl_login(server, "super", "listed")

    whole = (sandbox.path / "jaas.conf").read_text()
    for part in ("", whole[: whole.index("hush") + 4]):
        (sandbox.path / "jaas.conf").write_text(part)
        assert REFUSED in server.reload({"sessionRequireClientSASLAuth": "true"})
        assert sasl_login(server, "bob", "hush") and read(Caller(server.port)) == 0
    (sandbox.path / "jaas.conf").write_text(whole)
    server.reload()
    assert read(Caller(server.port)) == AUTH_REQUIRED
    assert "hush" not in server.log()


def test_sasl_is_not_enforced_where_nobody_could_log_in(start):
    server = start(SASL_PROVIDER)
    assert "needs a restart" in server.reload({"sessionRequireClientSASLAuth": "true"})
    assert read(Caller(server.port)) == 0


def test_enforcement_applies_to_new_connections(start):
    server = start()
    earlier = Caller(server.port)
    server.reload(ENFORCED)
    assert read(Caller(server.port)) == AUTH_REQUIRED
    assert server.http("GET", "/dashboard/api/node?path=/").json().get("denied")
    assert read(Caller(server.port, ALICE)) == read(earlier) == 0
    server.reload({"enforce.auth.enabled": "false"})
    assert read(Caller(server.port)) == 0
    assert not server.http("GET", "/dashboard/api/node?path=/").json().get("denied")


def test_quota_applies_to_open_connections(start):
    server = start()
    caller = Caller(server.port)
    caller.create("/app")
    ferrokeeper("cli", "-server", server.connect_string, "--quiet", "setquota", "-N", "1", "/app")
    server.reload({"enforceQuota": "true"})
    assert caller.error("create", calls.create("/app/a")) == QUOTA_EXCEEDED
    server.reload({"enforceQuota": "false"})
    caller.create("/app/a")


def test_slow_request_threshold(start):
    server = start({"slowRequest.thresholdMs": LONG_TIMEOUT_MS}, start=False)
    server.set_disk_faults()
    caller = Caller(server.start().port)
    server.set_disk_faults(slow_ms=50)
    caller.create("/before")
    server.reload({"slowRequest.thresholdMs": 10})
    caller.create("/after")
    paths = {request["path"] for request in report(server, "slow")["requests"]}
    assert "/after" in paths and "/before" not in paths


@pytest.mark.parametrize("line", ["tickTime=soon\n", "enforce.auth.enabled=ture\n", "maxCnxns=1O\n", "superUser=bo"])
def test_error_changes_no_setting_and_certificates_are_still_loaded(sandbox, start, line):
    key_store = sandbox.path / "key.pem"
    key_store.write_bytes((CERTIFICATES / "elsewhere.pem").read_bytes())
    server = start(ENFORCED | tls_settings(key_store))
    certificate = lambda: connect_as_bob(server).socket.getpeercert(binary_form=True)
    before = certificate()
    key_store.write_bytes((CERTIFICATES / "server.pem").read_bytes())
    server.config.write_text(f"{server.config.read_text()}maxClientCnxns=77\n{line}")

    outcome = server.reload()
    assert REFUSED in outcome and line.partition("=")[0] in outcome
    assert "maxClientCnxns=0\n" in server.four_letter("conf")
    assert read(Caller(server.port)) == AUTH_REQUIRED
    assert certificate() != before
    assert "refused to reload" in str(report(server, "events", "--auth", f"digest:{SUPER_PASSWORD}"))


def test_half_written_file_opens_nothing(start):
    server = start(ENFORCED)
    server.config.write_text(server.config.read_text().partition("enforce.auth")[0])
    server.reload()
    assert read(Caller(server.port)) == AUTH_REQUIRED
    assert pending(server) == ["waits for a restart to apply enforce.auth.enabled, enforce.auth.schemes"]
    server.config.unlink()
    assert REFUSED in server.reload()
    assert read(Caller(server.port)) == AUTH_REQUIRED


def test_restored_file_ends_an_appended_exception(start):
    server = start(ENFORCED | {WHITELIST: "srvr"})
    calls.superuser(server.port).do("create", calls.create("/secret", NOBODY))
    original = server.config.read_text()
    exception = f"enforce.auth.enabled=false\n{WHITELIST}=*\n{SUPER_KEY}={calls.digest_of(ALICE)}\n"
    for text, is_open in ((original + exception, True), (original, False)):
        server.config.write_text(text)
        server.reload()
        admits_stranger = read(Caller(server.port)) == 0
        is_super = read(Caller(server.port, ALICE), "/secret") == 0
        assert [admits_stranger, is_super, server.four_letter("ruok") == "imok"] == [is_open] * 3


def test_system_properties_stay_and_do_not_replace_a_line(start):
    flags = ["-Dzookeeper.enforce.auth.enabled=true", f"-Dzookeeper.{WHITELIST}=*"]
    server = start({WHITELIST: "ruok"}, flags=flags, env={"SERVER_JVMFLAGS": "-Dzookeeper.enforce.auth.schemes=digest"})
    assert server.reload({WHITELIST: None, "maxCnxns": 50}).endswith("1 changed")
    assert read(Caller(server.port)) == AUTH_REQUIRED
    assert "not in the whitelist" in server.four_letter("dump")


def test_variables_of_the_image_stay(sandbox, start):
    server = start(flags=[f"-Djava.security.auth.login.config={sandbox.path}/jaas.conf"], start=False)
    variables = {"ZOO_ENABLE_AUTH": "yes", "ZOO_SERVER_USERS": "bob", "ZOO_SERVER_PASSWORDS": "b"}
    variables |= {"ZOO_CONF_DIR": sandbox.path, "ZOO_DATA_DIR": server.data, "ZOO_DATA_LOG_DIR": server.data}
    generated = sandbox.run([FERROKEEPER, "image", "zoo-cfg"], env=variables).stdout
    server.configure()
    server.config.write_text(generated + server.config.read_text())
    assert server.start().reload({"maxCnxns": 50}).endswith("1 changed")
    assert read(Caller(server.port)) == AUTH_REQUIRED
    assert read(sasl_login(server, "bob", "b")) == 0


def test_changes_are_named_without_secrets(start):
    server = start()
    changes = {"maxClientCnxns": 70, "maxCnxns": 80, SUPER_KEY: "super:hush", "superUser.hush": "hush"}
    server.reload(changes | {"tickTime": 1234, "maxCnxs": 1})
    log, events, conf = server.log(), str(report(server, "events")), server.four_letter("conf")
    for text in ("maxClientCnxns is now 70", "maxCnxns is now 80", f"{SUPER_KEY} has changed", "superUser.* has"):
        assert text in log and text in events
    assert "hush" not in log + events + conf
    assert "Did you mean maxCnxns?" in log
    assert "tickTime=2000\n" in conf
    assert pending(server) == ["waits for a restart to apply tickTime"]
    assert server.http("GET", "/commands/configuration").json()["max_client_cnxns"] == 70
    assert server.http("GET", "/commands/system_properties").json()["zookeeper.maxCnxns"] == "80"


@pytest.mark.extended
def test_ensemble_shows_what_waits(sandbox):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=RECONFIG)
    member = ensemble[2]
    eventually("the rewritten zoo.cfg", lambda: "dynamicConfigFile" in member.config.read_text())
    restart = "waits for a restart to apply snapCount"
    member.edit({"enforceQuota": "true", "snapCount": 5000})
    eventually("both warnings", lambda: pending(member) == ["waits for a reload to apply enforceQuota", restart])
    member.reload()
    assert pending(member) == [restart]
    assert "enforceQuota differs" in str(report(member, "ensemble", "--wait", "2m"))
    member.stop()
    assert pending(member.start()) == []


@pytest.mark.extended
def test_ensemble_shows_an_edited_jaas_file(sandbox):
    def write(of_client, of_member):
        return jaas.flag(
            sandbox.path,
            Server=jaas.digest(user_bob=of_client),
            QuorumServer=jaas.digest(user_member="pw", user_next=of_member),
            QuorumLearner=jaas.digest(username="member", password="pw"),
        )

    settings = SASL_PROVIDER | {"quorum.auth.enableSasl": "true"}
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=settings, flags=[write("old", "old")])
    assert pending(ensemble[1]) == []

    write("hush", "hush")
    restart = "waits for a restart to apply the JAAS section QuorumServer"
    assert pending(ensemble[1]) == ["waits for a reload to apply the JAAS section Server", restart]
    assert "hush" not in ensemble[1].four_letter("rprt")
    for member in ensemble:
        member.reload()
    assert pending(ensemble[1]) == [restart] and restart in ensemble[1].log()

    write("hush", "old")
    assert pending(ensemble[1]) == []


@pytest.mark.extended
def test_drain_evicts_and_a_new_member_gets_the_settings_in_force(sandbox):
    members = start_members(sandbox, 3, RECONFIG, "ferrokeeper")
    stranger = Caller(members[1].port)
    for member in members:
        eventually("the rewritten zoo.cfg", lambda member=member: "dynamicConfigFile" in member.config.read_text())
        member.reload(ENFORCED)
    stranger.create("/still-connected")
    tool = Tool(sandbox, members[0])
    tool.succeeds("drain", 2, "--over", "1s")
    tool.succeeds("drain", 2, "--undo")
    assert stranger.is_closed()
    assert members[0].connect(session=stranger.session).call(wire.PING)[0] == AUTH_REQUIRED

    address = f"127.0.0.1:{free_port()}:{free_port()}"
    printed = tool.succeeds("add", 4, address, "--client-port", free_port(), "--wait", "0").stdout
    assert "enforce.auth.enabled=true\n" in printed


@pytest.mark.extended
def test_hundred_reloads_under_load_disconnect_nobody(sandbox):
    settings = SASL_PROVIDER | {"election.failureTimeoutMs": PATIENCE * 1000, "enforce.auth.schemes": "sasl"}
    accounts = lambda password: jaas.flag(sandbox.path, Server=jaas.digest(user_bob=password))
    members = start_members(sandbox, 3, settings, "ferrokeeper", flags=[accounts("first")])
    # These never reconnect, so a closed connection raises an exception.
    callers = [
        caller
        for member in members
        for caller in (Caller(member.port), calls.superuser(member.port), sasl_login(member, "bob", "first"))
    ]
    writes, is_done = [0] * len(callers), threading.Event()

    def work(index):
        caller = callers[index]
        path = caller.create(f"/{index}", flags=1)
        while not is_done.is_set():
            caller.do("setData", calls.set_data(path))
            writes[index] += 1
            assert caller.read(path)[1].version == writes[index]

    def reload_all(number):
        accounts(number)
        switch = str(number % 2 == 1).lower()
        changes = dict.fromkeys(["maxCnxns", "maxClientCnxns", "slowRequest.thresholdMs", "superUser"], number)
        changes |= {"enforceQuota": switch, "enforce.auth.enabled": switch, SUPER_KEY: f"super:{number}"}
        for member in members:
            member.edit(changes)
            member.process.send_signal(signal.SIGHUP)
        limit = lambda member: member.http("GET", "/commands/configuration").json()["max_client_cnxns"]
        eventually(f"reload {number}", lambda: all(limit(member) == number for member in members))
        before = list(writes)
        has_written = lambda index: workers[index].result() if workers[index].done() else writes[index] > before[index]
        eventually("a write of each client", lambda: all(map(has_written, range(len(callers)))))

    with ThreadPoolExecutor(len(callers)) as pool:
        workers = [pool.submit(work, index) for index in range(len(callers))]
        try:
            for number in range(1, 101):
                reload_all(number)
        finally:
            is_done.set()
    for worker in workers:
        worker.result()
