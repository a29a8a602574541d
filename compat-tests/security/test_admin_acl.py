"""The permissions and the HTTP method that each command of the AdminServer needs. The same holds for a Java server."""

import re
import time

import pytest

from harness.project import IS_JAVA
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
from security.calls import ALICE, ALL, NOBODY, OPEN, PERMISSIONS, acl, digest_of
from security.servers import start_standalone

pytestmark = pytest.mark.xdist_group("admin_acl")

UNUSABLE_AUTHORIZATIONS = (
    None,
    "",
    "digest",
    "world anyone",
    "super",
    "auth",
    "x509",
    "nonsense x",
    "digest  a:b",
    "digest a b",
)


@pytest.fixture(scope="module")
def server(module_sandbox):
    return start_standalone(module_sandbox)


def test_every_command_is_tested(server):
    listed = re.findall(r"^<a [^>]*>([^<]*)", get(server, "/commands").body.decode(), re.M)
    assert sorted(listed) == sorted(PUBLIC_COMMANDS + PROTECTED_COMMANDS)


@pytest.mark.parametrize("command", PUBLIC_COMMANDS)
def test_command_needs_no_permission(server, command):
    set_root_acl(server, NOBODY)
    for authorization in (None, "digest who:ever"):
        assert get(server, f"/commands/{command}", authorization).status == 200


@pytest.mark.parametrize("command", PROTECTED_COMMANDS)
def test_command_needs_all_permissions_on_the_root(server, command):
    def send(command, authorization, body=None):
        time.sleep(0.005)  # The rate limiter allows one request per millisecond.
        return server.http("POST" if body else "GET", f"/commands/{command}", body, authorized(authorization))

    set_root_acl(server, OPEN)
    bodies = {"restore": send("snapshot", AS_ALICE).body, "shed_connections": b'{"percentage": 0}'}

    def expect(status, authorization, case=None):
        response = send(command, authorization, bodies.get(command))
        assert response.status == status, (authorization, case, response.body[:200])
        if status != 200:
            assert list(response.json()) == ["command", "error"]
            assert response.json()["error"]

    for identity, authorization, grant in IDENTITIES:
        set_root_acl(server, grant(ALL))
        expect(200, authorization, identity)
        for name, permission in PERMISSIONS.items():
            set_root_acl(server, grant(ALL & ~permission))
            expect(403, authorization, f"{identity} without {name}")
            set_root_acl(server, grant(permission))
            expect(403, authorization, f"{identity} with only {name}")
    for root_acl in (OPEN, NOBODY):
        set_root_acl(server, root_acl)
        for authorization in UNUSABLE_AUTHORIZATIONS:
            expect(401, authorization)
    set_root_acl(server, acl((ALL, "digest", digest_of(ALICE)), (ALL, "ip", "10.1.2.3")))
    for authorization in (AS_BOB, "digest alice:wrong", "digest super:wrong", "ip"):
        expect(403, authorization)
    set_root_acl(server, NOBODY)
    expect(200, AS_SUPERUSER)


@pytest.mark.parametrize(("command", "own_method"), [("snapshot", "GET"), ("restore", "POST")])
def test_command_refuses_other_methods(server, command, own_method):
    set_root_acl(server, OPEN)
    for method in ("GET", *METHODS_BUT_GET):
        if method != own_method:
            status = server.http(method, f"/commands/{command}", None, authorized(AS_ALICE)).status
            assert status >= 400 or (IS_JAVA and method == "OPTIONS"), method
