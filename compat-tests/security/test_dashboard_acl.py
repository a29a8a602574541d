"""Access control of the HTTP endpoints that only Ferrokeeper has: the dashboard, the probes and the metrics port."""

import contextlib
import http.client
import json

import pytest

from harness.ports import free_port
from harness.waiting import PATIENCE, eventually
from security import calls
from security.admin import (
    AS_ALICE,
    AS_SUPERUSER,
    IDENTITIES,
    METHODS_BUT_GET,
    PROTECTED_COMMANDS,
    PUBLIC_COMMANDS,
    authorized,
    get,
    set_root_acl,
)
from security.calls import ALL, NOBODY, PERMISSIONS, READ, superuser
from security.servers import start_standalone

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


@pytest.fixture
def server(sandbox):
    return start_standalone(sandbox, kind="ferrokeeper")


def api(server, query, authorization=None):
    response = get(server, f"/dashboard/api/{query}", authorization)
    assert response.status == 200, (query, authorization)
    return response.json()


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
