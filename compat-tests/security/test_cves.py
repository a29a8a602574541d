"""Attempts the attack of every CVE on ZooKeeper's list (https://zookeeper.apache.org/security.html) on Ferrokeeper.

The newest are those of November 2026, which ZooKeeper 3.9.7 fixes. A new CVE gets a test here, or an entry in cves.toml
if it concerns a library that Ferrokeeper does not have.
"""

import contextlib
import socket
import ssl
import struct
import tomllib
from pathlib import Path

import pytest

from harness import jaas
from harness.authority import Authority
from harness.ports import free_ports
from harness.project import FERROKEEPER
from harness.server import SUPER_PASSWORD
from harness.session import CHILDREN_CHANGED, CREATED, DATA_CHANGED, DELETED, PERSISTENT, RECURSIVE, strings
from harness.trees import pipelined
from harness.waiting import PATIENCE, eventually
from harness.wire import Lost, blob, text
from security import calls, digest_md5, peers
from security.admin import AS_ALICE, authorized, get, set_root_acl
from security.calls import ALICE, ALL, NOBODY, OP, OPEN, READ, Caller, acl, digest_of, superuser
from security.servers import SASL_PROVIDER, start_members, start_sole_member, start_standalone

MEMBER_PASSWORD, ROOT_PASSWORD = "mEmber55", "rOot66"
SECRETS = [MEMBER_PASSWORD, ROOT_PASSWORD, "hunter2", "D/InIHSb7yEEbrWz8b9l71RjZJU"]
QUORUM_SASL = {f"quorum.auth.{key}": "true" for key in ("enableSasl", "learnerRequireSasl", "serverRequireSasl")}


@pytest.fixture
def server(sandbox):
    return start_standalone(sandbox, kind="ferrokeeper")


@pytest.fixture
def jaas_flag(sandbox):
    return jaas.flag(
        sandbox.path,
        QuorumServer=jaas.digest(user_member=MEMBER_PASSWORD, user_other=ROOT_PASSWORD),
        QuorumLearner=jaas.digest(username="member", password=MEMBER_PASSWORD),
        Server=jaas.digest(user_super=ROOT_PASSWORD),
    )


@pytest.fixture
def leader(sandbox, jaas_flag):
    """Requires SASL of its peers."""
    return start_sole_member(sandbox, QUORUM_SASL | absent_observer(), "ferrokeeper", flags=[jaas_flag])


def absent_observer():
    """Configures server 2, whose place an attacker can take."""
    return {"server.2": "127.0.0.1:{}:{}:observer;127.0.0.1:{}".format(*free_ports(3))}


def connect(port):
    return socket.create_connection(("127.0.0.1", port), PATIENCE)


def secrets_in(output):
    return [secret for secret in SECRETS if secret in output]


def sasl_login(client, *credentials):
    """Runs DIGEST-MD5 on a client's connection, and returns the error."""
    challenge = client.do("sasl", blob(b"")).blob()
    return client.error("sasl", blob(digest_md5.response(challenge, *credentials, uri=digest_md5.CLIENT_URI)))


def first_int_after(sock, credentials, message):
    """Authenticates if there are credentials, and sends the message. Returns the response's first integer, or None."""
    if credentials and not digest_md5.authenticate(sock, *credentials):
        return None
    try:
        sock.sendall(message)
    except ConnectionError:
        return None
    head = digest_md5.read_exactly(sock, 4)
    return head and struct.unpack(">i", head)[0]


def accepts_learner(member, *credentials, connect=connect):
    with connect(member.quorum_port) as sock:
        return first_int_after(sock, credentials, peers.learner_info(2, kind=peers.OBSERVER_INFO)) == peers.LEADER_INFO


def accepts_vote(member, *credentials, connect=connect):
    with connect(member.election_port) as sock:
        sock.sendall(peers.initial_message(2, "127.0.0.1:1"))
        return first_int_after(sock, credentials, peers.notification(peers.LOOKING, 2)) is not None


on_both_peer_ports = pytest.mark.parametrize("accepts", [accepts_learner, accepts_vote], ids=["quorum", "election"])


def test_cve_2014_0085(sandbox, jaas_flag):
    """The server logs passwords."""
    settings = {
        "ssl.quorum.keyStore.password": "hunter2",
        "ssl.trustStore.password": "hunter2",
        "SASLAuthenticationProvider.superPassword": ROOT_PASSWORD,
    }
    options = {"flags": [jaas_flag, "-Dzookeeper.ssl.keyStore.password=hunter2"], "env": {"RUST_LOG": "trace"}}
    server = start_sole_member(sandbox, SASL_PROVIDER | QUORUM_SASL | settings, "ferrokeeper", **options)
    users = (f"alice:{ROOT_PASSWORD}", "bob:hunter2")
    root = Caller(server.port, SUPER_PASSWORD, *users)
    root.do("create", calls.create("/x", acl((ALL, "auth", "")), data=b"hunter2"))
    root.do("setData", calls.set_data("/x", b"hunter2"))
    for command in ("conf", "environment", "system_properties", "initial_configuration"):
        assert not secrets_in(get(server, f"/commands/{command}").body.decode()), command
    for user in users:
        get(server, "/commands/snapshot", f"digest {user}")
        get(server, "/dashboard/api/node?path=/x", f"digest {user}")
    with connect(server.quorum_port) as sock:
        assert digest_md5.authenticate(sock, "member", MEMBER_PASSWORD)
    assert not secrets_in(server.log())


def test_cve_2016_5017(sandbox, server):
    """A long command overflows a buffer in the C client's shell. Here the target is `ferrokeeper cli`."""

    def must_not_crash(*command, input=None):
        """A crash fails the test when the sandbox closes."""
        sandbox.run([FERROKEEPER, "cli", "-server", server.connect_string, *command], input=input, check=False)

    for length in (1024, 4096, 100_000):
        must_not_crash("create", "/" + "a" * length, "x")
        must_not_crash("a" * length)
        must_not_crash("get", "/", "-" + "s" * length)
    must_not_crash(input="cmd:" + "a" * 100_000 + "\ncreate /ok x\nquit\n")
    superuser(server.port).do("exists", calls.watched("/ok"))


def test_cve_2017_5637(sandbox, server):
    """Anybody can overload a server that has many watches with wchp and wchc."""
    restricted = start_standalone(sandbox, {"4lw.commands.whitelist": "srvr"}, "ferrokeeper")
    for word in ("wchp", "wchc", "wchs", "dump", "cons"):
        assert restricted.four_letter(word) == f"{word} is not executed because it is not in the whitelist.\n"

    client = superuser(server.port)
    paths = [f"/not-there/{number:06}/{'x' * 40}" for number in range(20_000)]
    for at in range(0, len(paths), 1000):
        client.do("setWatches", struct.pack(">q", 0) + strings([]) + strings(paths[at : at + 1000]) + strings([]))
    before = server.memory_kib()
    with contextlib.ExitStack() as attackers:
        for word in [b"wchp", b"wchc"] * 40:
            attackers.enter_context(connect(server.port)).sendall(word)
        # The attackers never read their responses.
        for number in range(200):
            client.do("create", calls.create(f"/n{number}"))
            client.do("getData", calls.watched(f"/n{number}"))
        assert server.memory_kib() - before < 512 << 10
    # The server refuses long responses until it has noticed that those connections are closed.
    eventually(
        "a complete response to wchp", lambda: (server.four_letter("wchp") or "").count("\n") == 2 * len(paths) + 1
    )


@on_both_peer_ports
def test_cve_2018_8012(leader, accepts):
    """Anybody who reaches the peer ports can join the ensemble without authentication."""
    assert not accepts(leader)
    assert not accepts(leader, "member", "wrong")
    assert accepts(leader, "member", MEMBER_PASSWORD)
    superuser(leader.port).do("create", calls.create("/still-serving"))


def test_cve_2019_0201(server):
    """getACL discloses password hashes to clients without the ADMIN permission."""
    root, anonymous = superuser(server.port), Caller(server.port)
    owner = (ALL, "digest", digest_of(ALICE))
    root.do("create", calls.create("/readable", acl(owner, (READ, "world", "anyone"))))
    root.do("create", calls.create("/closed", acl(owner)))
    password_hash = digest_of(ALICE).split(":")[1].encode()
    assert password_hash not in anonymous.do("getACL", text("/readable")).data
    error, reply = anonymous.request("getACL", text("/closed"))
    assert (error, reply.data[reply.at :]) == (calls.NO_AUTH, b"")
    for path in ("/readable", "/closed"):
        assert password_hash in Caller(server.port, ALICE).do("getACL", text(path)).data
        assert password_hash not in get(server, f"/dashboard/api/node?path={path}", "ip").body


@on_both_peer_ports
def test_cve_2023_44981(leader, accepts):
    """A peer bypasses authorization with another's id, or with an id that has no host part."""
    assert accepts(leader, "member", MEMBER_PASSWORD, "member")
    for credentials in [
        ("member", MEMBER_PASSWORD, "eve@EXAMPLE.COM"),
        ("member", MEMBER_PASSWORD, "other"),
        ("other", ROOT_PASSWORD, "member"),
        ("eve@EXAMPLE.COM", ""),
        ("eve@EXAMPLE.COM", MEMBER_PASSWORD),
        ("", ""),
        ("member", ""),
        ("MEMBER", MEMBER_PASSWORD),
    ]:
        assert not accepts(leader, *credentials), credentials


def test_cve_2024_23944(server):
    """A persistent watch discloses znodes that its owner may not read."""
    root, eve = superuser(server.port), Caller(server.port)
    root.do("create", calls.create("/secret", NOBODY))
    for path in ("/secret", "/secret/plan", "/"):
        for mode in (PERSISTENT, RECURSIVE):
            eve.do("addWatch", calls.numbered(path, mode))
    root.do("create", calls.create("/secret/plan", NOBODY))
    root.do("setData", calls.set_data("/secret/plan"))
    root.do("create", calls.create("/secret/plan/b", NOBODY))
    root.do("delete", calls.versioned("/secret/plan/b"))
    root.do("delete", calls.versioned("/secret/plan"))
    assert eve.take_events() == []
    root.do("create", calls.create("/public", OPEN))
    root.do("setData", calls.set_data("/public"))
    root.do("delete", calls.versioned("/public"))
    assert [kind for kind, path in eve.take_events() if path == "/public"] == [CREATED, DATA_CHANGED, DELETED]


def test_cve_2024_51504(sandbox, server):
    """A request header spoofs the client's address for the AdminServer's IP authentication."""
    trusted = acl((ALL, "ip", "10.1.2.3"))
    names = """X-Forwarded-For X-Real-IP X-Remote-IP X-Originating-IP Client-IP True-Client-IP CF-Connecting-IP
        Proxy-Client-IP WL-Proxy-Client-IP HTTP_CLIENT_IP HTTP_X_FORWARDED_FOR HTTP_X_FORWARDED HTTP_FORWARDED_FOR
        HTTP_FORWARDED HTTP_VIA REMOTE_ADDR Forwarded""".split()
    set_root_acl(server, trusted)
    for name in names:
        for value in ("10.1.2.3", "for=10.1.2.3", "10.1.2.3, 127.0.0.1", "127.0.0.1, 10.1.2.3"):
            headers = {"Authorization": "ip", name: value}
            assert server.http("GET", "/commands/snapshot", None, headers).status == 403, headers
            assert server.http("GET", "/dashboard/api/transactions", None, headers).json()["shows_paths"] is False, (
                headers
            )

    proxied = start_standalone(sandbox, {"IPAuthenticationProvider.usexforwardedfor": "true"}, "ferrokeeper")
    set_root_acl(proxied, trusted)
    # The proxy appends its peer's address. The entries before that come from the client.
    for value, status in (("10.1.2.3, 10.9.9.9", 403), ("10.9.9.9, 10.1.2.3", 200)):
        headers = {"Authorization": "ip", "X-Forwarded-For": value}
        assert proxied.http("GET", "/commands/snapshot", None, headers).status == status, value


def test_cve_2025_58457(server):
    """Some permissions on the root, instead of all, are enough for snapshot and restore."""
    snapshot = get(server, "/commands/snapshot", AS_ALICE).body
    for permissions in range(ALL):
        set_root_acl(server, acl((permissions, "digest", digest_of(ALICE))))
        assert get(server, "/commands/snapshot", AS_ALICE).status == 403, permissions
        assert server.http("POST", "/commands/restore", snapshot, authorized(AS_ALICE)).status == 403, permissions
    set_root_acl(server, acl((ALL, "digest", digest_of(ALICE))))
    assert get(server, "/commands/snapshot", AS_ALICE).status == 200


@pytest.mark.openssl
@pytest.mark.parametrize("allow_lookup", [None, "false", "true"])
def test_cve_2026_24281(sandbox, allow_lookup):
    """Hostname verification falls back to reverse DNS, which an attacker may control."""
    authority = Authority(sandbox)
    by_address = authority.issue("server", "IP:127.0.0.1")
    by_name = authority.issue("by-name", f"DNS:{socket.gethostbyaddr('127.0.0.1')[0]}")
    settings = authority.server_settings(by_address) | {
        "ssl.clientHostnameVerification": "true",
        "ssl.allowReverseDnsLookup": allow_lookup,
        "fips-mode": "false",
    }
    start_standalone(sandbox, settings, "ferrokeeper")

    def accepts(store):
        context = authority.client_context(store)
        try:
            with connect(settings["secureClientPort"]) as plain, context.wrap_socket(plain) as secure:
                secure.sendall(b"ruok")
                return secure.recv(100) == b"imok"
        except ssl.SSLError, ConnectionError:
            return False

    assert accepts(by_address)
    assert accepts(by_name) == (allow_lookup == "true")


@pytest.mark.openssl
@pytest.mark.parametrize(
    "turned_off, is_accepted",
    [([], True), (["allowReverseDnsLookup"], False), (["allowReverseDnsLookup", "clientHostnameVerification"], True)],
)
def test_cve_2026_24281_between_members(sandbox, turned_off, is_accepted):
    """Here the fallback is on by default, as in ZooKeeper 3.9."""
    authority = Authority(sandbox)
    by_address = authority.issue("server", "IP:127.0.0.1")
    by_name = authority.issue("by-name", f"DNS:{socket.gethostbyaddr('127.0.0.1')[0]}")
    stores = {"keyStore.location": by_address, "trustStore.location": authority.certificate}
    settings = {f"ssl.quorum.{key}": value for key, value in (stores | dict.fromkeys(turned_off, "false")).items()}
    leader = start_sole_member(sandbox, settings | {"sslQuorum": "true"}, "ferrokeeper")

    def accepts(store):
        try:
            with connect(leader.quorum_port) as plain, authority.client_context(store).wrap_socket(plain) as secure:
                secure.sendall(peers.learner_info(99, kind=peers.OBSERVER_INFO))
                return secure.recv(4) == struct.pack(">i", peers.LEADER_INFO)
        except ssl.SSLError, ConnectionError:
            return False

    assert accepts(by_address)
    assert accepts(by_name) == is_accepted


@pytest.mark.openssl
def test_cve_2026_24308(sandbox, server):
    """The client logs the passwords of its configuration."""
    flags = [f"-Dzookeeper.{key}=hunter2" for key in ("ssl.keyStore.password", "ssl.trustStore.password", "superUser")]
    flags.append(f"-Dzookeeper.ssl.keyStore.location={Authority(sandbox).issue('client', 'IP:127.0.0.1')}")
    cli = [FERROKEEPER, "cli", *flags, "-server", server.connect_string]
    for command in (["ls", "/"], ["addauth", "digest", f"alice:{ROOT_PASSWORD}"], ["get", "/missing"]):
        done = sandbox.run([*cli, *command], env={"RUST_LOG": "trace"}, check=False)
        assert not secrets_in(done.stdout + done.stderr), command


@pytest.mark.parametrize(("name", "more_lists"), [("setWatches", 0), ("setWatches2", 2)])
def test_cve_2026_59739(server, name, more_lists):
    """The watches that a client restores after a reconnect disclose znodes that it may not read."""
    root, eve = superuser(server.port), Caller(server.port)
    root.do("create", calls.create("/secret", NOBODY))
    root.do("create", calls.create("/public", OPEN))
    eve.do(name, struct.pack(">q", 0) + strings(["/secret", "/public"]) * 3 + strings([]) * more_lists)
    assert eve.take_events() == [(kind, "/public") for kind in (DATA_CHANGED, CREATED, CHILDREN_CHANGED)]


@pytest.mark.openssl
@pytest.mark.parametrize(("host", "is_member"), [("127.0.0.1", True), ("10.1.2.3", False)])
def test_cve_2026_59969(sandbox, host, is_member):
    """In FIPS mode, members accept a trusted certificate that names another host."""
    authority = Authority(sandbox)
    store = authority.issue("peer", f"IP:{host}")
    settings = {
        "fips-mode": "true",
        "sslQuorum": "true",
        "ssl.quorum.keyStore.location": authority.issue("member", "IP:127.0.0.1"),
        "ssl.quorum.trustStore.location": authority.certificate,
    }

    def connect_securely(port):
        return authority.client_context(store).wrap_socket(connect(port))

    def sends_its_id(listener):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(store)
        listener.settimeout(PATIENCE)
        plain, _ = listener.accept()
        plain.settimeout(PATIENCE)
        with context.wrap_socket(plain, server_side=True) as secure:
            return digest_md5.read_exactly(secure, 16) == peers.initial_message(1, "")[:16]

    def succeeds(attempt, *arguments, **options):
        try:
            return attempt(*arguments, **options)
        except ssl.SSLError, ConnectionError:
            return False

    leader = start_sole_member(sandbox, settings | absent_observer(), "ferrokeeper")
    assert succeeds(accepts_learner, leader, connect=connect_securely) == is_member
    assert succeeds(accepts_vote, leader, connect=connect_securely) == is_member

    caller, absent = sandbox.ensemble(["ferrokeeper"] * 2, settings=settings | {"tickTime": 2000}, start=False)
    with socket.create_server(("127.0.0.1", absent.election_port)) as listener:
        caller.spawn()
        assert succeeds(sends_its_id, listener) == is_member


def test_cve_2026_79993(server):
    """Anybody can delete a znode without children by the internal request deleteContainer."""
    root = superuser(server.port)
    root.do("create", calls.create("/closed", NOBODY))
    path = "/closed/empty"
    for creation in (
        ("create", calls.create(path, NOBODY)),
        ("createContainer", calls.create(path, NOBODY, flags=4)),
        ("createTTL", calls.create_ttl(path, NOBODY)),
    ):
        root.do(*creation)
        # Releases differ in whether the path has a length prefix.
        for attack in (
            ("deleteContainer", text(path)),
            ("deleteContainer", path.encode()),
            ("multi", calls.multi(("deleteContainer", calls.versioned(path)))),
        ):
            eve = Caller(server.port)
            with contextlib.suppress(Lost):
                assert eve.error(*attack) != 0, attack
        # Succeeds only if the znode still exists.
        root.do("delete", calls.versioned(path))


@pytest.mark.parametrize("separator", "\t\n\r")
def test_cve_2026_84439(sandbox, separator):
    """A separator in a user name or in an ACL forges fields of the audit log."""
    server = start_standalone(sandbox, {"audit.enable": "true"}, "ferrokeeper")
    name = f"eve{separator}operation=delete"
    eve = Caller(server.port, f"{name}:secret")
    eve.do("setACL", calls.set_acl("/", acl((ALL, "digest", f"{name}:hash"))))
    server.wait_log("operation=setAcl")
    server.stop()
    (record,) = [line.rpartition(" - ")[2] for line in server.log().splitlines() if "operation=setAcl" in line]
    keys = [field.partition("=")[0] for field in record.split("\t")]
    assert keys == ["session", "user", "ip", "operation", "znode", "acl", "result"]
    assert record.count("eve?operation=delete") == 2


def test_cve_2026_84501(sandbox, jaas_flag):
    """A line break in the ensemble name that a client expects forges lines of the log."""
    settings = SASL_PROVIDER | {
        "authProvider.2": "org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider",
        "ensembleAuthName": "ours",
    }
    server = start_standalone(sandbox, settings, "ferrokeeper", flags=[jaas_flag], env={"RUST_LOG": "trace"})
    name = "other\nforged\rforged"
    eve = Caller(server.port)
    assert eve.auth("ensemble", b"ours") == 0
    with pytest.raises(Lost):
        eve.auth("ensemble", name.encode())
    # Ferrokeeper does not log that name. It does log the name of an unknown SASL user.
    assert sasl_login(Caller(server.port), name, "wrong") == calls.AUTH_FAILED
    server.wait_log("forged")
    server.stop()
    assert [line for line in server.log().splitlines() if line.startswith("forged")] == []


def test_cve_2026_100235(sandbox):
    """Writes that follow an uncommitted setACL are checked against the old ACL."""
    members = start_members(sandbox, 2, {"syncLimit": PATIENCE}, "ferrokeeper")
    follower, leader = sorted(members, key=lambda member: member.mode() == "leader")
    root, eve = superuser(leader.port), Caller(leader.port)
    for path in ("/revoked", "/revoked/old", "/open", "/open/old"):
        root.do("create", calls.create(path))

    def send_writes(path):
        return [
            eve.send(OP["setData"], calls.set_data(path)),
            eve.send(OP["delete"], calls.versioned(f"{path}/old")),
            eve.send(OP["setACL"], calls.set_acl(path, OPEN)),
            eve.send(OP["create"], calls.create(f"{path}/new")),
        ]

    follower.pause()  # The leader still validates and logs, but cannot commit.
    revocation = root.send(OP["setACL"], calls.set_acl("/revoked", NOBODY))
    eventually("the leader to log the new ACL", lambda: leader.on_disk(NOBODY))
    xids = send_writes("/revoked") + send_writes("/open")
    eventually("the leader to log the last write", lambda: leader.on_disk(b"/open/new"))
    follower.resume()
    assert root.receive(revocation)[0] == 0
    assert [eve.receive(xid)[0] for xid in xids] == [calls.NO_AUTH] * 4 + [0] * 4


def test_cve_2026_100252(sandbox):
    """A SASL user whom no rule of auth_to_local matches can act as anybody. test_kerberos.py tries that by GSSAPI."""
    user = "eve@OTHER.EXAMPLE"
    accounts = jaas.digest(user_admin=ROOT_PASSWORD, **{f'"user_{user}"': "secret"})
    settings = SASL_PROVIDER | {"superUser": "admin", "allowSaslFailedClients": "true"}
    server = start_standalone(sandbox, settings, "ferrokeeper", flags=[jaas.flag(sandbox.path, Server=accounts)])
    root = superuser(server.port)
    root.do("create", calls.create("/own", acl((ALL, "sasl", user))))
    root.do("create", calls.create("/secret", NOBODY))

    def readable_by(*credentials):
        client = Caller(server.port)
        sasl_login(client, *credentials)
        return [path for path in ("/own", "/secret") if client.error("getData", calls.watched(path)) == 0]

    assert readable_by("admin", ROOT_PASSWORD, "admin") == ["/own", "/secret"]
    assert readable_by(user, "secret", user) == ["/own"]
    assert readable_by(user, "secret", "admin") == []


def test_cve_2026_100300(sandbox):
    """A quota znode with malformed data or in the wrong place crashes the server, and again at every start."""
    server = start_standalone(sandbox, {"enforceQuota": "true"}, "ferrokeeper")
    eve = Caller(server.port)
    valid = b"count=-1,bytes=-1=;countHardLimit=2"
    null = struct.pack(">i", -1)
    malformed = [null, *map(blob, (b"garbage", b"count=x", b"=", b"\xff", b"count=" + b"9" * 30))]

    def must_refuse(name, body):
        assert eve.error(name, body) == calls.BAD_ARGUMENTS, body
        assert eve.error("multi", calls.multi((name, body))) == calls.BAD_ARGUMENTS, body

    for path in ("/app", "/zookeeper/quota/app", "/zookeeper/quotas"):
        eve.do("create", calls.create(path))
    for leaf in ("zookeeper_limits", "zookeeper_stats"):
        must_refuse("create", calls.create(f"/zookeeper/quota/{leaf}", data=valid))
        eve.do("create", calls.create(f"/zookeeper/quotas/{leaf}", data=b"not a quota"))
        path = f"/zookeeper/quota/app/{leaf}"
        for data in malformed:
            must_refuse("create", text(path) + data + OPEN + struct.pack(">i", 0))
        eve.do("create", calls.create(path, data=valid))
        for data in malformed:
            must_refuse("setData", text(path) + data + struct.pack(">i", -1))
    eve.do("create", calls.create("/app/within"))
    server.kill()
    server.start()
    assert Caller(server.port).error("create", calls.create("/app/beyond")) == calls.QUOTA_EXCEEDED


@pytest.mark.parametrize("is_clickhouse", [False, True])
def test_cve_2026_100302(server, is_clickhouse):
    """A small multiRead that names a large znode many times exhausts the memory."""
    eve = Caller(server.port)
    if is_clickhouse:
        eve.do("getData", calls.watched("/keeper/feature_flags"))  # Raises the limits of this connection.
    eve.do("create", calls.create("/big", data=bytes(1_000_000)))
    eve.do("create", calls.create("/big/" + "a" * 1_000_000))
    before = server.memory_kib(peak=True)
    for name in ("getData", "getChildren"):
        reads = [(name, calls.watched("/big"))]
        for count in (1000, 5000):
            assert eve.error("multiRead", calls.multi(*reads * count)) == calls.BAD_ARGUMENTS, (name, count)
        assert len(eve.do("multiRead", calls.multi(*reads * 2)).data) > 2_000_000
    assert server.memory_kib(peak=True) - before < 512 << 10


def test_cve_2026_115448(sandbox, server):
    """A long chain of nested znodes overflows the stack at every snapshot, also at the start."""
    paths = ["/a" * depth for depth in range(1, 2001)]
    replies = pipelined(Caller(server.port), [(OP["create"], calls.create(path)) for path in paths])
    errors = [error for error, _ in replies]
    depth = errors.count(0)
    assert 1000 < depth < len(paths)
    assert errors[depth] == calls.BAD_ARGUMENTS

    # The deepest possible tree survives a snapshot, a restore, a crash and a restart.
    snapshot = get(server, "/commands/snapshot", AS_ALICE).body
    restored = start_standalone(sandbox, kind="ferrokeeper")
    assert restored.http("POST", "/commands/restore", snapshot, authorized(AS_ALICE)).status == 200
    server.kill()
    assert restored.stop() == 0
    for stopped in (server, restored):
        assert Caller(stopped.start().port).do("getAllChildrenNumber", text("/a")).take(">i") == depth - 1


def test_request_smuggling_is_refused(server):
    """An ambiguous end of a request was the cause of several CVEs of Jetty and Netty."""
    head = b"GET /commands/ruok HTTP/1.1\r\nHost: h\r\n"
    smuggled = b"POST /commands/restore HTTP/1.1\r\nHost: h\r\n\r\n"
    for headers in (
        b"Content-Length: 5\r\nTransfer-Encoding: chunked",
        b"Content-Length: 5\r\nContent-Length: 6",
        b"Content-Length: +5",
        b"Content-Length: 5, 5",
        b"Content-Length: 0x5",
        b"Content-Length: -1",
        b"Content-Length: 99999999999999999999",
        b"Transfer-Encoding: xchunked",
        b"Transfer-Encoding: chunked\r\nTransfer-Encoding: identity",
        b"Content-Length : 5",
        b" Content-Length: 5",
        b"Content-\0Length: 5",
        b"Host: other",
        b"\x0bTransfer-Encoding: chunked",
    ):
        response = b""
        with connect(server.admin_port) as sock, contextlib.suppress(ConnectionResetError):
            sock.sendall(head + headers + b"\r\n\r\n0\r\n\r\n" + smuggled)
            while chunk := sock.recv(65536):
                response += chunk
        assert not response or response.split(b" ")[1] in (b"400", b"501"), headers
        assert response.count(b"HTTP/1.1 ") <= 1, headers


def test_no_cve_is_listed_twice():
    dependencies = tomllib.loads(Path(__file__).with_name("cves.toml").read_text())["dependency"]
    cves = [cve for dependency in dependencies for cve in dependency["cves"].split()]
    cves += [name.removeprefix("test_").upper().replace("_", "-") for name in globals() if name.startswith("test_cve_")]
    assert [cve for cve in cves if cves.count(cve) > 1] == []
