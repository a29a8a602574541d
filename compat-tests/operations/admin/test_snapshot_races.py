"""`snapshot` and `restore` when the tree or the disk changes after their first check."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.waiting import PATIENCE, eventually
from operations.admin.helpers import BY_IP, get, open_session, restrict

SECRET = b"only for the owner"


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


@pytest.mark.extended
def test_znode_that_is_protected_only_during_the_snapshot_is_not_downloaded(server):
    session = open_session(server, auth="root:secret")
    for number in range(20):
        session.create(f"/filler-{number}", bytes(500_000))

    def is_refused_afterwards():
        download = pool.submit(get, server, "/commands/snapshot", BY_IP)
        while not download.done():
            session.create("/brief")
            restrict(session, "/brief")
            session.set("/brief", SECRET)
            session.delete("/brief")
        response = download.result()
        assert SECRET not in response.body
        # Only the second check asks for the right to read what was deleted.
        return response.status == 403 and b"all earlier values" in response.body

    with ThreadPoolExecutor() as pool:
        eventually("the second check to refuse a download", is_refused_afterwards)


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
