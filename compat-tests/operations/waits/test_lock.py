"""`ferrokeeper lock` agrees with the clients about who holds a lock."""

import contextlib
import json
import threading
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

from ensemble.java_client import JavaClient, curator_classpath
from harness import jaas
from harness.authority import Authority
from harness.server import SUPER_DIGEST, SUPER_PASSWORD
from harness.session import EPHEMERAL, RECURSIVE, SEQUENTIAL
from harness.waiting import PATIENCE, eventually
from security import calls
from security.servers import LONG_TIMEOUT_MS


def column(answer, field):
    return [row[field] for row in answer["participants"] if row["state"] != "watches"]


def holding(answer):
    return [state == "holds" for state in column(answer, "state")]


def watching(answer):
    return [row for row in answer["participants"] if row["state"] == "watches"]


def acquire(lock):
    with contextlib.suppress(KazooException):  # The test has ended.
        lock.acquire()


def test_kazoo_locks_across_members(sandbox, start_ensemble, ask, tool):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings={"maxSessionTimeout": LONG_TIMEOUT_MS}, admin=True)
    clients = []
    for member in ensemble:
        client = KazooClient(member.connect_string, timeout=60, auth_data=[("digest", f"user{member.sid}:secret")])
        client.start(PATIENCE)
        sandbox.on_close(client.stop)
        clients.append(client)

    for path, recipes, holds in [
        ("/readers", ["ReadLock", "ReadLock", "WriteLock"], [True, True, False]),
        ("/mixed", ["ReadLock", "WriteLock", "ReadLock"], [True, False, False]),
        ("/mutex", ["Lock"] * 3, [True, False, False]),
    ]:
        locks = []
        for client, recipe in zip(clients, recipes):
            locks.append(getattr(client, recipe)(path, f"worker{len(locks)}"))
            threading.Thread(target=acquire, args=locks[-1:], daemon=True).start()
            eventually("the contender's znode", lambda: locks[-1].node)
        eventually("the holders", lambda: [lock.is_acquired for lock in locks] == holds)
        ensemble.wait_equal_zxid()
        answer = ask(ensemble[1], "lock", path)
        assert holding(answer) == holds and "Kazoo" in answer["summary"]
        assert column(answer, "session") == [hex(client.client_id[0]) for client in clients]
        assert column(answer, "data") == ["worker0", "worker1", "worker2"]
        found = [(client["server"], client["users"]) for client in column(answer, "client")]
        assert found == [(1, ["user1"]), (2, ["user2"]), (3, ["user3"])]

    # Each waiter watches its predecessor, and is listed once all the same.
    eventually("the last waiter's watch", lambda: f"/mutex/{locks[1].node}" in ensemble[3].four_letter("wchp"))
    clients[1].get_children("/mutex", watch=lambda event: None)
    onlooker = calls.Caller(ensemble[2].port)
    onlooker.do("getChildren", calls.watched("/mutex", watch=True))
    answer = ask(ensemble[1], "lock", "/mutex")
    assert [(row["session"], row["client"]["server"]) for row in watching(answer)] == [(hex(onlooker.session.id), 2)]

    def without_ages(answer):
        return answer | {"participants": [row | {"age_ms": None} for row in answer["participants"]]}

    for member in ensemble:
        dashboard = lambda: without_ages(member.http("GET", "/dashboard/api/lock?path=/mutex").json())
        eventually("the same answer from the dashboard", lambda: dashboard() == without_ages(answer))

    ensemble[1].kill()
    done = tool(lambda done: "user2" in done.stdout, ensemble[3], "lock", "/mutex")
    holder = done.stdout.splitlines()[1]
    assert holder.startswith("holds") and "worker0" in holder and "user1" not in holder
    assert "warning: server 1: " in done.stderr and "secret" not in done.stdout


@pytest.mark.java
def test_curator_recipes(sandbox, start_server, ask):
    server = start_server(kind="ferrokeeper")
    curator = JavaClient(sandbox, Path(__file__).with_name("Contenders.java"), curator_classpath(), server)
    for path, name, recipes, holds in [
        ("/mutex", "Curator or ZooKeeper lock", ["mutex"] * 3, [True, False, False]),
        ("/latch", "leader latch", ["latch"] * 2, [True, False]),
        ("/readers", "read-write lock", ["read", "read", "write", "read"], [True, True, False, False]),
        ("/writer", "read-write lock", ["both", "read"], [True, True, False]),
    ]:
        sessions = []
        for recipe in recipes:
            sessions += [curator.call(f"{recipe} {path}")] * (2 if recipe == "both" else 1)
            answer = ask(server, "lock", path, until=lambda answer: len(holding(answer)) == len(sessions))
        assert (column(answer, "session"), holding(answer)) == (sessions, holds)
        assert name in answer["summary"]
        holders = set(sessions[: holds.count(True)])
        assert {curator.next_state() for _ in holders} == holders


def test_names_of_zookeepers_recipes(start_server, ask, tool):
    server = start_server(kind="ferrokeeper")
    client = calls.Caller(server.port)
    for path, name, prefixes, holds in [
        ("/lock", "ZooKeeper lock", ["x-9-", "x-1-"], [True, False]),
        ("/election", "ZooKeeper election", ["n_", "n_"], [True, False]),
        ("/shared", "shared lock", ["read-", "read-", "write-"], [True, True, False]),
        ("/threads", "Unknown recipe", ["thread-", "thread-"], [True, False]),
        ("/other", "Unknown recipe", ["é", ""], [True, False]),
    ]:
        client.create(path)
        client.create(f"{path}/ééééééa")
        created = [client.create(f"{path}/{prefix}", flags=EPHEMERAL | SEQUENTIAL) for prefix in prefixes]
        answer = ask(server, "lock", path)
        assert [f"{path}/{name}" for name in column(answer, "znode")] == created
        assert holding(answer) == holds and name in answer["summary"]
    assert tool(lambda done: "its parent" in done.stderr, server, "lock", "/election/n_0000000002").returncode == 1

    client.create("/long")
    client.create("/long/lock-", flags=SEQUENTIAL)
    client.do("multi", calls.multi(*[("create", calls.create("/long/lock-", flags=EPHEMERAL | SEQUENTIAL))] * 300))
    lines = tool(lambda done: done.returncode == 0, server, "lock", "/long").stdout.splitlines()
    assert "1 holding, 300 waiting" in lines[-1] and len(lines) == 203
    assert lines[1].startswith("holds") and "0x" not in lines[1] and "lock-0000000000" in lines[1]


def test_a_query_has_room_for_a_long_path_and_all_listed_sessions(start_server, ask, tool):
    server = start_server({"maxSessionTimeout": LONG_TIMEOUT_MS}, "ferrokeeper")
    path = "/" + "a" * 4095
    clients = [calls.Caller(server.port) for _ in range(200)]
    clients[0].create(path)
    for client in clients:
        client.create(f"{path}/lock-", flags=EPHEMERAL | SEQUENTIAL)
    assert column(ask(server, "lock", path), "session") == [hex(client.session.id) for client in clients]
    assert tool(lambda done: "too long" in done.stderr, server, "lock", path + "a").returncode == 1


def test_plain_ephemeral_and_its_watchers(start_server, ask, tool):
    server = start_server(kind="ferrokeeper")
    owner, rival, cache = (calls.Caller(server.port) for _ in range(3))
    owner.create("/controller", flags=EPHEMERAL)
    owner.do("getChildren", calls.watched("/", watch=True))
    cache.do("addWatch", calls.numbered("/", RECURSIVE))
    for path, sessions in [("/controller", [hex(owner.session.id)]), ("/not/there", [])]:
        rival.request("exists", calls.watched(path, watch=True))
        done = tool(lambda done: done.stdout, server, "lock", path, "--output", "json")
        answer = json.loads(done.stdout)
        assert done.returncode == (0 if sessions else 1)
        assert column(answer, "session") == sessions and all(holding(answer))
        assert [(watcher["session"], watcher["znode"], watcher["mode"]) for watcher in watching(answer)] == [
            (hex(rival.session.id), path, "data"),
            (hex(cache.session.id), "/", "recursive"),
        ]


def test_parent_lists_the_locks_below_within_the_chroot(start_server, ask, tool):
    server = start_server({"DigestAuthenticationProvider.superDigest": SUPER_DIGEST}, "ferrokeeper")
    root = calls.superuser(server.port)
    assert root.auth("digest", b"a-user-with-a-rather-long-name:pw") == 0
    long = "/locks/" + "orders-" * 20
    for path in ("/app", "/app/locks", f"/app{long}", "/app/locks/deep", "/app/locks/deep/er", "/app/locks/free"):
        root.create(path)
    root.do("create", calls.create("/app/locks/closed", calls.NOBODY))
    for path in (long, long, "/locks/deep/er", "/locks/closed"):
        name = f"/app{path}/_c_5f0c7a1e-41d7-4b5e-9a63-0d2c8e7f1b34-__READ__"
        root.do("create", calls.create(name, flags=EPHEMERAL | SEQUENTIAL, data=b"worker-" * 30))
    root.create(f"/app{long}/__WRIT__", flags=EPHEMERAL | SEQUENTIAL)
    chrooted = f"{server.connect_string}/app"

    for parent in ("/", "/locks"):
        below = ask(chrooted, "lock", parent)["locks_below"]
        assert [(lock["path"], lock["waiting"]) for lock in below] == [("/locks/deep/er", 0), (long, 1)]
        assert below[0]["holder"]["session"] == hex(root.session.id) and below[0]["holder"]["client"]
    for path, first in [("/locks", "/locks/deep/er "), (long, "holds (shared) ")]:
        lines = tool(lambda done: done.returncode == 0, chrooted, "lock", path).stdout.splitlines()
        if path == long:
            assert max(map(len, lines)) == 100
        else:
            assert lines[2].split()[0] == long and max(map(len, lines)) == len(long) + 75
        assert lines[1].startswith(first) and hex(root.session.id) in lines[1] and "worker" in lines[1]
    done = tool(lambda done: "/app: no such znode" in done.stderr, chrooted, "lock", "/app")
    assert (done.returncode, done.stdout) == (1, "")


def test_rights(start_server, ask, tool):
    server = start_server({"DigestAuthenticationProvider.superDigest": SUPER_DIGEST}, "ferrokeeper", admin=True)
    dashboard = lambda path: server.http("GET", f"/dashboard/api/lock?path={path}").json()
    root = calls.superuser(server.port)
    session = hex(root.session.id)
    for path, parent_acl, child_acl in [("/closed", calls.NOBODY, calls.OPEN), ("/open", calls.OPEN, calls.NOBODY)]:
        root.do("create", calls.create(path, parent_acl))
        child = root.do("create", calls.create(f"{path}/lock-", child_acl, EPHEMERAL | SEQUENTIAL, b"secret")).text()
        root.do("exists", calls.watched(child, watch=True))
        assert column(ask(server, "lock", path, "--auth", f"digest:{SUPER_PASSWORD}"), "session") == [session]
    answer, page = ask(server, "lock", "/open"), dashboard("/open")
    assert holding(answer) == [True] and len(page["participants"]) == 1
    assert not any(word in json.dumps([answer, page]) for word in (session, "secret", "super"))

    def assert_refused(path, why):
        done = tool(lambda done: why in done.stderr, server, "lock", path)
        assert (done.returncode, done.stdout) == (1, "")
        assert why in dashboard(path)["error"]

    assert_refused("/closed", "no permission to read")
    assert_refused("/closed/not/there", "no permission to read")
    assert "denied" not in dashboard("/closed")
    root.do("setACL", calls.set_acl("/", calls.acl((calls.READ, "world", "anyone"))))
    assert_refused("/open", "all permissions on the root")
    assert dashboard("/open")["denied"] is True


@pytest.mark.openssl
def test_both_commands_work_over_tls_and_sasl(sandbox, start_server, ask, tool):
    authority = Authority(sandbox)
    store = authority.issue("server", "IP:127.0.0.1")
    settings = authority.server_settings(store)
    settings["authProvider.1"] = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
    login = jaas.flag(sandbox.path, Server=jaas.digest(user_bob="b"), Client=jaas.digest(username="bob", password="b"))
    owner = calls.Caller(start_server(settings, "ferrokeeper", flags=[login]).port)
    owner.create("/owned", flags=EPHEMERAL)
    owner.do("setACL", calls.set_acl("/", calls.acl((calls.ALL, "sasl", "bob"))))
    address, tls = f"127.0.0.1:{settings['secureClientPort']}", ("--cacert", authority.certificate, "--cert", store)
    assert column(ask(address, "lock", "/owned", *tls, login), "session") == [hex(owner.session.id)]
    assert ask(address, "slow", *tls, login)["summary"]
    tool(lambda done: "all permissions on the root" in done.stderr, address, "slow", *tls)
