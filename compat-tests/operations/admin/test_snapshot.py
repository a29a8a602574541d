"""The AdminServer's commands `snapshot` and `restore`, also between Ferrokeeper and Java."""

import contextlib
import os
import time

import pytest

from harness.project import FERROKEEPER
from harness.waiting import eventually
from operations.admin.helpers import (
    AS_ROOT,
    BY_IP,
    command,
    get,
    on_both_servers,
    open_session,
    restrict,
    wait_for_command,
)


def read_tree(server):
    """{path: (data, stat)} without /zookeeper, and without the root, whose stat a test's session may change."""
    session = open_session(server)
    tree, paths = {}, [f"/{name}" for name in session.children("/") if name != "zookeeper"]
    while paths:
        path = paths.pop()
        tree[path] = session.get(path)
        paths += [f"{path}/{name}" for name in session.children(path)]
    session.close()
    return tree


def create(server, path, data=b""):
    connection = server.connect()
    connection.create(path, data)
    connection.close()


@pytest.mark.parametrize(
    ("source_kind", "target_kind"),
    [
        pytest.param("java", "ferrokeeper", marks=pytest.mark.java),
        pytest.param("ferrokeeper", "java", marks=pytest.mark.java),
        ("ferrokeeper", "ferrokeeper"),
    ],
)
def test_restore_into_another_server(start_server, source_kind, target_kind):
    source, target = (start_server(kind=kind, admin=True) for kind in (source_kind, target_kind))
    session = open_session(source)
    for size in range(300):
        session.ensure(f"/n{size}", os.urandom(size))
    restrict(session, "/n7", "u", "p", world_readable=True)
    session.close()
    create(target, "/overwritten")
    expected = read_tree(source)

    user = {"Authorization": "digest u:p"}
    snapshot = get(source, "/commands/snapshot?streaming=true", user)
    assert (snapshot.status, snapshot.headers["content-type"]) == (200, "application/octet-stream")
    assert int(snapshot.headers["snapshot_size"]) == len(snapshot.body)
    headers = user | {"Content-Type": "application/octet-stream"}
    restored = target.http("POST", "/commands/restore", snapshot.body, headers)
    assert restored.status == 200
    assert restored.json()["last_zxid"] >= int(snapshot.headers["last_zxid"], 16) > 300
    assert read_tree(target) == expected

    create(target, "/later", b"1")
    if target_kind == "ferrokeeper":
        assert target.stop() == 0
        assert "digest_mismatches" not in target.log()
        tree = read_tree(target.start())
        assert tree.pop("/later")[0] == b"1"
        assert tree == expected
        assert "digest_mismatches" not in target.log()


@on_both_servers
def test_requires_all_permissions_on_the_root(start_server, kind):
    server = start_server(kind=kind, admin=True)
    session = open_session(server)
    session.ensure("/x")
    restrict(session, "/")
    denied = get(server, "/commands/snapshot", {"Authorization": "digest other:secret"})
    assert (denied.status, denied.json()["error"]) == (403, "Not authorized")
    assert get(server, "/commands/snapshot", BY_IP).status == 403
    assert server.http("POST", "/commands/restore", b"x", {"Authorization": "digest root:wrong"}).status == 403
    assert get(server, "/commands/snapshot", AS_ROOT).status == 200


@on_both_servers
def test_rate_limits(start_server, kind):
    # For snapshots Java reads the setting as microseconds: one snapshot in 3.6 s, and one restore in an hour.
    server = start_server({"admin.rateLimiterIntervalInMS": 3_600_000}, kind, admin=True)
    open_session(server).ensure("/x")
    if kind == "java":
        time.sleep(3.7)  # Java's first interval begins at startup, and must not end between the next two requests.
    snapshot = get(server, "/commands/snapshot", BY_IP)
    assert get(server, "/commands/snapshot", BY_IP).status == 429
    time.sleep(3.7)
    assert get(server, "/commands/snapshot", BY_IP).status == 200
    assert server.http("POST", "/commands/restore", snapshot.body, BY_IP).status == 200
    assert server.http("POST", "/commands/restore", snapshot.body, BY_IP).status == 429
    metrics = command(server, "mntr")
    assert metrics["snapshot_rate_limited_count"] == 1
    assert metrics["restore_rate_limited_count"] == 1
    assert metrics["cnt_restore_time"] == 1


@on_both_servers
def test_disabled_under_another_command_url(start_server, kind):
    settings = {"admin.snapshot.enabled": "false", "admin.restore.enabled": "false", "admin.commandURL": "/other"}
    server = start_server(settings, kind, admin=True, start=False).spawn()
    wait_for_command(server, "/other/ruok")
    assert get(server, "/other/snapshot", BY_IP).status == 503
    assert server.http("POST", "/other/restore", b"x", BY_IP).status == 503
    assert get(server, "/commands/ruok").status == 404


def test_wrong_restores_and_recoveries_can_be_undone(sandbox, start_server):
    server = start_server(kind="ferrokeeper", admin=True)
    snapshot = get(server, "/commands/snapshot", BY_IP).body
    session = open_session(server)
    session.create("/deleted")
    zxid = session.get("/deleted")[1].czxid
    session.delete("/deleted")
    session.close()
    # The history before the newest snapshot is kept too.
    assert get(server, "/commands/snapshot?streaming=false", BY_IP).status == 200
    eventually("a second snapshot", lambda: len(list(server.data.glob("version-2/snapshot.*"))) > 1)
    copies = {"before-restore-1": "/first", "before-restore-2": "/second", "before-restore": "/third"}
    for path in copies.values():
        create(server, path)
        assert server.http("POST", "/commands/restore", snapshot, BY_IP).status == 200
    create(server, "/fourth")
    for name, path in (copies | {"damaged-1": "/fourth"}).items():
        server.stop()
        sandbox.run([FERROKEEPER, "recover", server.config, "--quarantine", name, "--yes"])
        assert list(read_tree(server.start())) == [path]
    source = ("--from", server.config, "--quarantine", "before-restore-1")
    assert "/deleted" in sandbox.run([FERROKEEPER, "tree", "dump", *source, "--zxid", hex(zxid)]).stdout


def test_restore_that_cannot_keep_the_old_files_changes_nothing(start_server):
    server = start_server(kind="ferrokeeper", admin=True)
    snapshot = get(server, "/commands/snapshot", BY_IP).body
    create(server, "/later")
    (server.data / "ferrokeeper/quarantine").touch()
    assert server.http("POST", "/commands/restore", snapshot, BY_IP).status == 500
    create(server, "/later/child")


def test_chunked_restore_and_corrupt_snapshot(start_server):
    server = start_server(kind="ferrokeeper", admin=True)
    connection = server.connect()
    for number in range(200):
        connection.create(f"/big{number}", bytes(20_000))
    connection.close()
    snapshot = get(server, "/commands/snapshot", BY_IP).body
    assert len(snapshot) > 4_000_000
    chunks = (snapshot[start : start + 70_001] for start in range(0, len(snapshot), 70_001))
    assert server.http("POST", "/commands/restore", chunks, BY_IP).status == 200

    corrupt = bytearray(snapshot)
    corrupt[len(corrupt) // 2] ^= 1
    time.sleep(0.01)  # longer than the rate limiter's interval
    assert server.http("POST", "/commands/restore", bytes(corrupt), BY_IP).status == 500
    assert len(open_session(server).children("/")) == 201
    assert command(server, "mntr")["restore_error_count"] == 1


@pytest.mark.extended
def test_restore_that_does_not_fit_beside_the_tree_changes_nothing(start_server):
    full, empty = (start_server({"memory.limit": "64m"}, "ferrokeeper", admin=True) for _ in range(2))
    for number in range(60):
        create(full, f"/large{number}", bytes(500_000))
    snapshot = get(full, "/commands/snapshot", BY_IP).body
    create(full, "/later")
    # The server stops reading the upload.
    with contextlib.suppress(OSError):
        assert full.http("POST", "/commands/restore", snapshot, BY_IP).status == 500
    full.wait_log("restore it on a server with an empty data directory")
    create(full, "/writable", bytes(500_000))
    assert len(read_tree(full)) == 62
    assert empty.http("POST", "/commands/restore", snapshot, BY_IP).status == 200
    assert len(read_tree(empty)) == 60
