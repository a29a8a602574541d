"""`snapshot` and `restore` when the tree or the disk changes after their first check."""

import socket
from concurrent.futures import ThreadPoolExecutor, as_completed

import pytest

from harness.waiting import PATIENCE, eventually
from operations.admin.helpers import BY_IP, HOUR_MS, get, open_session, restrict


@pytest.fixture
def server(start_server):
    return start_server({}, "ferrokeeper", admin=True)


def test_znode_that_is_protected_during_the_upload_is_not_replaced(server):
    snapshot = get(server, "/commands/snapshot", BY_IP).body
    head = "POST /commands/restore HTTP/1.1\r\nHost: localhost\r\nAuthorization: ip\r\nExpect: 100-continue\r\n"
    with socket.create_connection(("127.0.0.1", server.admin_port), PATIENCE) as upload:
        upload.sendall(f"{head}Content-Length: {len(snapshot)}\r\n\r\n".encode())
        responses = (line.split()[1] for line in upload.makefile("rb") if line.startswith(b"HTTP/"))
        assert next(responses) == b"100", "the first check has passed"
        session = open_session(server)
        session.create("/protected")
        restrict(session, "/protected")
        upload.sendall(snapshot)
        assert next(responses) == b"403"
    assert "protected" in server.connect().children("/")


def test_znode_that_is_protected_only_during_the_snapshot_is_not_downloaded(start_server):
    # Without forceSync, a stalled disk holds up the snapshot but no write.
    server = start_server({"forceSync": "no"}, "ferrokeeper", admin=True, start=False)
    server.set_disk_faults()
    session = open_session(server.start())
    session.create("/brief")
    server.set_disk_faults(slow_ms=HOUR_MS)
    session.set("/brief", b"in no checkpoint")
    with ThreadPoolExecutor() as pool:
        downloads = as_completed([pool.submit(get, server, "/commands/snapshot", BY_IP) for _ in range(2)])
        assert next(downloads).result().status in (429, 500), "the other download has passed the first check"
        restrict(session, "/brief")
        session.delete("/brief")
        server.set_disk_faults()
        assert next(downloads).result().status == 403
    eventually("a later download", lambda: get(server, "/commands/snapshot", BY_IP).status == 200)


def test_restore_that_cannot_write_its_snapshot_changes_nothing(sandbox, server):
    snapshot = get(server, "/commands/snapshot", BY_IP).body
    server.connect().create("/later")
    # The directory in which the snapshot is staged becomes a file.
    state = server.data / "ferrokeeper/state"
    server.pause()
    state.rename(sandbox.path / "state")
    state.touch()
    server.resume()
    assert server.http("POST", "/commands/restore", snapshot, BY_IP).status == 500
    assert server.connect().create("/later/child")
