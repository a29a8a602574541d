"""Access control of the HTTP endpoints that only Ferrokeeper has: dashboard, its edits, probes; and the metrics port."""

import contextlib
import http.client
import json

import pytest

from harness.ports import free_port
from harness.session import PERSISTENT
from harness.waiting import PATIENCE, eventually
from harness.wire import text
from security import calls
from security.admin import (
    AS_ALICE,
    AS_BOB,
    AS_SUPERUSER,
    IDENTITIES,
    METHODS_BUT_GET,
    PROTECTED_COMMANDS,
    PUBLIC_COMMANDS,
    authorized,
    get,
    set_root_acl,
)
from security.calls import ADMIN, ALICE, ALL, NOBODY, OPEN, PERMISSIONS, READ, WRITE, acl, digest_of, superuser
from security.servers import start_members, start_sole_member, start_standalone

PROBES = ["/live", "/ready"]
# These respond to GET without credentials.
ENDPOINTS = [
    *PROBES,
    *("/", "/dashboard", "/dashboard/"),
    *(
        f"/dashboard/api/{name}"
        for name in (
            "overview",
            "events",
            "sessions",
            "transactions",
            "node?path=/",
            "children?path=/",
            "hot",
            "slow",
            "lock?path=/",
        )
    ),
]
# What an edit changes, and the permission that it needs.
EDITS = {"data": WRITE, "acl": ADMIN}
EDITS_ENABLED = {"admin.dashboard.edit": "true"}


@pytest.fixture
def server(sandbox):
    return start_standalone(sandbox, kind="ferrokeeper")


@pytest.fixture(params=[start_standalone, start_sole_member], ids=["standalone", "member"])
def editable(request, sandbox):
    return request.param(sandbox, EDITS_ENABLED, "ferrokeeper")


def api(server, query, authorization=None):
    response = get(server, f"/dashboard/api/{query}", authorization)
    assert response.status == 200, (query, authorization)
    return response.json()


def edit(server, what, path, body, authorization=AS_SUPERUSER, version=-1, headers=None):
    """Sends an edit as the dashboard does. The value None in `headers` removes a header."""
    headers = authorized(authorization) | {"X-Ferrokeeper-Edit": "1"} | (headers or {})
    headers = {name: value for name, value in headers.items() if value is not None}
    return server.http("POST", f"/dashboard/api/{what}?path={path}&version={version}", body, headers)


# -- reading --


def test_endpoints_need_no_credentials(server):
    set_root_acl(server, NOBODY)
    for path in ENDPOINTS:
        assert get(server, path).status == 200, path
    for path in ("/nonsense", "/dashboard/nonsense", "/dashboard/api", "/dashboard/api/", "/metrics"):
        assert get(server, path).status == 404, path


def test_endpoints_refuse_other_methods(server):
    for path in [*ENDPOINTS, "/commands/ruok", "/commands/mntr", "/nonsense", "/dashboard/api/nonsense", "/metrics"]:
        for method in METHODS_BUT_GET:
            status = server.http(method, path, b"", authorized(AS_ALICE)).status
            assert status in (400, 403, 404, 405, 501), (method, path)


def test_browsing_needs_read_permission(server):
    root = superuser(server.port)
    for permissions in range(ALL + 1):
        may_read = bool(permissions & READ)
        for identity, authorization, grant in IDENTITIES:
            path = f"/{identity}-{permissions}"
            root.do("create", calls.create(path, grant(permissions), data=b"secret"))
            root.do("create", calls.create(f"{path}/child", NOBODY, data=b"secret"))
            node = api(server, f"node?path={path}", authorization)
            listing = api(server, f"children?path={path}", authorization)
            assert ("data" in node, "denied" in node) == (may_read, not may_read), path
            assert ("children" in listing, "denied" in listing) == (may_read, not may_read), path
            if may_read:
                # The child's own ACL hides everything but its name.
                assert listing["children"] == [{"name": "child"}]

    root.do("create", calls.create("/hidden", NOBODY, data=b"secret"))
    for authorization in (None, AS_ALICE, "ip"):
        for query in ("node", "children"):
            response = api(server, f"{query}?path=/hidden", authorization)
            assert response["denied"] is True
            assert "secret" not in json.dumps(response)
    assert api(server, "node?path=/hidden", AS_SUPERUSER)["data"] == "secret"
    for authorization in ("nonsense x", "digest", ""):
        assert get(server, "/dashboard/api/node?path=/", authorization).status == 401, authorization


def test_transaction_paths_need_all_permissions_on_the_root(server):
    for identity, authorization, grant in IDENTITIES:
        for permissions in (ALL, *(ALL & ~permission for permission in PERMISSIONS.values())):
            set_root_acl(server, grant(permissions))
            response = api(server, "transactions", authorization)
            has_paths = any("path" in transaction for transaction in response["transactions"])
            assert response["shows_paths"] == has_paths == (permissions == ALL), (identity, permissions)
    set_root_acl(server, NOBODY)
    assert api(server, "transactions", AS_SUPERUSER)["shows_paths"] is True
    assert api(server, "transactions")["shows_paths"] is False


def test_hot_paths_need_all_permissions_on_the_root(server):
    set_root_acl(server, NOBODY)
    root = superuser(server.port)

    def is_listed():
        root.request("exists", calls.watched("/hot"))
        assert api(server, "hot") == {"shows_paths": False}
        response = api(server, "hot", AS_SUPERUSER)
        assert response["shows_paths"]
        return "/hot" in [entry["path"] for entry in response["paths"]]

    # Counting begins a few seconds after startup.
    eventually("/hot among the hot paths", is_listed)


def test_dns_rebinding_is_refused(server):
    """A browser sends a foreign Host if an attacker's name resolves to this machine."""
    for path in [*ENDPOINTS, *(f"/commands/{name}" for name in PUBLIC_COMMANDS + PROTECTED_COMMANDS)]:
        for host in ("page.example", "page.example:8080", "localhost.page.example", "127.0.0.1.page.example"):
            status = server.http("GET", path, None, {"Host": host}).status
            assert status == (200 if path in PROBES else 403), (path, host)


def test_metrics_port_is_public_and_serves_only_metrics(sandbox):
    port = free_port()
    settings = {
        "metricsProvider.className": "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.httpPort": port,
    }
    server = start_standalone(sandbox, settings, "ferrokeeper")
    set_root_acl(server, NOBODY)

    def status(method, path):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as connection:
            connection.request(method, path)
            response = connection.getresponse()
            response.read()
            return response.status

    assert status("GET", "/metrics") == status("HEAD", "/metrics") == 200
    for method in METHODS_BUT_GET:
        assert status(method, "/metrics") in (403, 405), method
    for path in (
        *ENDPOINTS,
        "/commands",
        "/commands/ruok",
        "/commands/snapshot",
        "/metrics/",
        "/metrics/../commands/ruok",
    ):
        assert status("GET", path) == 404, path
    assert get(server, "/metrics").status == 404


# -- edits --


def test_edits_are_disabled_by_default(server):
    for what in EDITS:
        assert edit(server, what, "/", b"world:anyone:r").status == 403
    assert api(server, "overview")["edits"] is False


def test_edit_needs_permission_on_the_znode(editable):
    root = superuser(editable.port)
    for what, needed in EDITS.items():
        body = b"changed" if what == "data" else b"world:anyone:cdrwa"
        for identity, authorization, grant in IDENTITIES:
            for permissions, allowed in ((needed, True), (ALL, True), (ALL & ~needed, False), (0, False)):
                path = f"/{what}-{identity}-{permissions}"
                root.do("create", calls.create(path, grant(permissions), data=b"before"))
                assert edit(editable, what, path, body, authorization).status == (200 if allowed else 403), path
                stat = root.do("exists", calls.watched(path)).stat()
                assert (stat.version if what == "data" else stat.aversion) == int(allowed), path
        root.do("create", calls.create(f"/{what}", NOBODY, data=b"before"))
        for authorization, status in {
            AS_ALICE: 403,
            "ip": 403,
            None: 401,
            "nonsense x": 401,
            AS_SUPERUSER: 200,
        }.items():
            assert edit(editable, what, f"/{what}", body, authorization).status == status, (what, authorization)
    # The peer may be a proxy, so its address counts only for a request that asks for the scheme `ip`.
    root.do("create", calls.create("/by-address", acl((ALL, "ip", "127.0.0.1"))))
    assert edit(editable, "data", "/by-address", b"x", AS_ALICE).status == 403
    assert edit(editable, "data", "/by-address", b"x", "ip").status == 200


def test_cross_site_edit_is_refused(editable):
    """A foreign page cannot set the custom header, and cannot forge Origin or Host."""
    root = superuser(editable.port)
    root.do("create", calls.create("/page", acl((ALL, "ip", "127.0.0.1")), data=b"before"))
    own = f"127.0.0.1:{editable.admin_port}"
    for headers in (
        {"X-Ferrokeeper-Edit": None},
        {"Origin": "http://page.example"},
        {"Origin": "null"},
        {"Origin": ""},
        {"Origin": f"http://{own}.page.example"},
        {"Host": "page.example"},
        {"Host": "page.example", "Origin": "http://page.example"},
    ):
        assert edit(editable, "data", "/page", b"x", "ip", headers=headers).status == 403, headers
    assert root.do("exists", calls.watched("/page")).stat().version == 0
    for headers in (
        {},
        {"Host": own, "Origin": f"http://{own}"},
        {"Host": "localhost:1", "Origin": "http://localhost:1"},
    ):
        assert edit(editable, "data", "/page", b"x", "ip", headers=headers).status == 200, headers

    headers = {"Origin": "http://page.example", "Access-Control-Request-Method": "POST"}
    preflight = editable.http("OPTIONS", "/dashboard/api/data", None, headers)
    assert preflight.status == 405
    assert not [name for name in preflight.headers if name.lower().startswith("access-control")]
    headers = {"Authorization": "ip", "X-Ferrokeeper-Edit": "1"}
    for method in ("GET", "PUT", "DELETE", "PATCH"):
        for what in EDITS:
            assert editable.http(method, f"/dashboard/api/{what}?path=/page&version=-1", b"", headers).status == 405


def test_edit_behaves_like_a_client_request(editable):
    root = superuser(editable.port)
    root.do("create", calls.create("/n", OPEN, data=b"before"))
    root.do("addWatch", calls.numbered("/n", PERSISTENT))
    for body in (b"", b"x", bytes(range(256)), b"y" * 500_000):
        assert edit(editable, "data", "/n", body).status == 200
        assert root.do("getData", calls.watched("/n")).blob() == body
    assert len(root.take_events()) == 4
    version = root.do("exists", calls.watched("/n")).stat().version
    assert edit(editable, "data", "/n", b"stale", version=version - 1).status == 409
    assert edit(editable, "data", "/n", b"current", version=version).status == 200
    for path, status in (("/missing", 404), ("", 400), ("n", 400), ("/n/", 400)):
        assert edit(editable, "data", path, b"x").status == status, path
    assert edit(editable, "data", "/n", b"x", version="").status == 400
    for invalid in (b"", b"world:anyone", b"world:nobody:r", b"digest:a:b:q", b"\xff"):
        assert edit(editable, "acl", "/n", invalid).status == 400, invalid
    assert edit(editable, "acl", "/n", b"digest:a:b:r,ip:10.0.0.0/8:cdrwa").status == 200
    assert edit(editable, "data", "/n", b"z" * 1_100_000).status == 413
    connections = lambda: get(editable, "/commands/connections").json()["connections"]
    eventually("the sessions of the edits to close", lambda: len(connections()) <= 1)


def test_edit_works_on_leader_and_followers(sandbox):
    members = start_members(sandbox, 3, EDITS_ENABLED, "ferrokeeper")
    states = {get(member, "/commands/srvr").json()["server_stats"]["server_state"] for member in members}
    assert states == {"leader", "follower"}
    root = superuser(members[0].port)
    for member in members:
        path = f"/via{member.sid}"
        root.do("create", calls.create(path, acl((WRITE, "digest", digest_of(ALICE))), data=b"before"))
        local = superuser(member.port)
        local.do("sync", text(path))
        for authorization, version, status in ((AS_BOB, -1, 403), (AS_ALICE, 5, 409), (AS_ALICE, 0, 200)):
            response = edit(member, "data", path, b"after", authorization, version)
            assert response.status == status, (path, response.body)
        assert response.json()["error"] is None
        assert local.do("getData", calls.watched(path)).blob() == b"after"
        overview = api(member, "overview")["members"]
        assert [entry["id"] for entry in overview] == [1, 2, 3]
        assert overview[member.sid - 1]["self"]
        assert overview[member.sid - 1]["zxid"].startswith("0x")
