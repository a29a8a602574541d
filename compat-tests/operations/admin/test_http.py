"""The AdminServer as an HTTP server: startup, probes and connections; and the endpoints that Java does not have."""

import contextlib
import http.client
import json
import socket

import pytest

from harness.waiting import PATIENCE, eventually
from operations.admin.helpers import AS_ROOT, command, get, on_both_servers, open_session, restrict


@pytest.fixture
def server(start_server):
    return start_server({"admin.enableServer": None}, "ferrokeeper", admin=True)


@pytest.fixture
def busy_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]


# -- startup --


@on_both_servers
def test_busy_port_is_fatal_if_enabled_explicitly(start_server, busy_port, kind):
    server = start_server({"admin.serverPort": busy_port}, kind, admin=True, start=False)
    assert server.spawn().wait_exit() == 4


def test_busy_port_is_logged_if_enabled_by_default(start_server, busy_port):
    settings = {"admin.enableServer": None, "admin.serverAddress": "127.0.0.1", "admin.serverPort": busy_port}
    server = start_server(settings, "ferrokeeper")
    assert server.mode() == "standalone"
    assert "Problem starting AdminServer" in server.log()


def test_can_be_disabled(start_server):
    server = start_server({"admin.enableServer": "false"}, "ferrokeeper", admin=True, start=False).spawn()
    eventually(f"{server} to serve", server.mode)
    with pytest.raises(ConnectionRefusedError):
        get(server, "/commands/ruok")


# -- connections --


def test_keep_alive(server):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.admin_port, timeout=PATIENCE)) as connection:
        for _ in range(50):
            connection.request("GET", "/commands/mntr")
            response = connection.getresponse()
            assert response.status == 200
            assert json.loads(response.read())["error"] is None


def test_idle_connections_and_partial_requests_time_out(start_server):
    server = start_server({"admin.idleTimeout": 300}, "ferrokeeper", admin=True)
    connections = [socket.create_connection(("127.0.0.1", server.admin_port), PATIENCE) for _ in range(100)]
    for number, connection in enumerate(connections):
        with contextlib.suppress(ConnectionError):  # It may have timed out already.
            connection.sendall(b"GET / HTTP/1.1\r\nHo"[: number % 18])
    # These connections take all slots, and must not keep others out.
    assert command(server, "ruok")["error"] is None
    for connection in connections:
        # A connection that is evicted with unread bytes is reset.
        with connection, contextlib.suppress(ConnectionResetError):
            assert connection.recv(1) == b""


# -- commands --


@pytest.mark.parametrize(("path", "body"), [("/live", b"live\n"), ("/ready", b"ready\n")], ids=["live", "ready"])
def test_probe(server, path, body):
    response = get(server, path)
    assert (response.status, response.body) == (200, body)
    assert server.http("POST", path).status == 405


def test_passwords_are_masked(start_server):
    secrets = {"ssl.quorum.keyStore.password": "hunter2", "DigestAuthenticationProvider.superDigest": "super:hunter2="}
    server = start_server(secrets, "ferrokeeper", admin=True)
    for name in ("sysp", "icfg"):
        text = get(server, f"/commands/{name}").body.decode()
        assert "hunter2" not in text
        assert "admin.rateLimiterIntervalInMS" in text


def test_shed_closes_connections_and_keeps_sessions(server):
    def shed(body, headers=AS_ROOT):
        return server.http("POST", "/commands/shed", body, headers)

    session = open_session(server)
    session.ensure("/ephemeral", flags=1)
    restrict(session, "/")
    assert shed('{"percentage": 100}', {}).status == 401
    assert shed('{"percentage": 100}', {"Authorization": "digest root:wrong"}).status == 403
    for body in ("", "{}", '{"percentage": 101}', '{"percentage": -1}', '{"percentage": 100'):
        assert shed(body).status == 400, body
    for percentage, count in ((0, 0), (100, 1)):
        reconnects = session.reconnects
        assert shed(json.dumps({"percentage": percentage})).json() == {
            "connections_shed": count,
            "percentage_requested": percentage,
            "command": "shed_connections",
            "error": None,
        }
        assert session.exists("/ephemeral")
        assert session.reconnects >= reconnects + count


def test_children_are_paginated_and_respect_acls(server):
    session = open_session(server)
    for path in ("/open", "/open/a", "/open/b", "/open/c", "/hidden", "/hidden/below"):
        session.ensure(path)
    restrict(session, "/hidden")

    def page(query):
        response = command(server, f"children?path=/open&{query}")
        return [child["name"] for child in response["children"]], response["next"]

    assert page("limit=2") == (["a", "b"], "b")
    assert page("limit=2&after=b") == (["c"], None)
    assert get(server, "/commands/children?path=/hidden").json() == {
        "denied": True,
        "command": "children",
        "error": None,
    }
    assert get(server, "/commands/children?path=/nope").json()["error"] == "no such node"


# -- the dashboard's API; operations/dashboard tests the page in a browser --


def test_dashboard_api_respects_acls(server):
    def api(query, headers=None):
        return get(server, f"/dashboard/api/{query}", headers).json()

    session = open_session(server)
    for path in ("/open", "/hidden", "/hidden/below"):
        session.ensure(path, f"data of {path}".encode())
    restrict(session, "/hidden")

    assert api("node?path=/open")["data"] == "data of /open"
    assert api("node?path=/hidden") == {"path": "/hidden", "denied": True}
    assert api("children?path=/hidden") == {"denied": True}
    children = {child["name"]: child for child in api("children?path=/")["children"]}
    assert children["hidden"] == {"name": "hidden"}
    assert children["open"]["bytes"] == len("data of /open")
    assert api("node?path=/hidden", AS_ROOT)["data"] == "data of /hidden"
    subtree = {"nodes": 2, "bytes": len("data of /hidden") + len("data of /hidden/below")}
    assert api("node?path=/hidden", AS_ROOT)["subtree"] == subtree
    assert [child["name"] for child in api("children?path=/hidden", AS_ROOT)["children"]] == ["below"]
    for path in ("", "/nope", "open", "/open/", "//"):
        assert api(f"node?path={path}") == {"error": "no such node"}, path
    assert get(server, "/dashboard/api/node?path=/open", {"Authorization": "nope x"}).status == 401

    # The root's ACL decides who sees the paths of transactions.
    assert api("transactions")["shows_paths"] is True
    restrict(session, "/")
    anonymous = api("transactions")
    assert anonymous["shows_paths"] is False
    assert not [transaction for transaction in anonymous["transactions"] if "path" in transaction]
    assert api("transactions", AS_ROOT)["transactions"][1]["path"] == "/hidden"


def test_dashboard_has_a_content_security_policy(server):
    page = get(server, "/")
    assert page.status == 200
    assert "default-src 'none'" in page.headers["content-security-policy"]


def test_dashboard_api_refuses_dns_rebinding(server):
    statuses = {"page.example:8080": 403, "localhost:8080": 200, "127.0.0.1": 200, "[::1]:8080": 200}
    assert {host: get(server, "/dashboard/api/overview", {"Host": host}).status for host in statuses} == statuses


def test_dashboard_api_is_read_only(server):
    open_session(server).ensure("/open")
    for method in ("POST", "PUT", "DELETE"):
        assert server.http(method, "/dashboard/api/node?path=/open").status == 404, method
