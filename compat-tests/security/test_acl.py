"""The permission that each request needs, and the znode whose ACL must grant it.

In every scheme, exactly that permission is enough, all the others together are not, and ancestors do not count.
The same table holds for a Java server.
"""

import struct
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import pytest

from harness.ports import free_ports
from harness.project import FERROKEEPER, IS_JAVA
from harness.session import EPHEMERAL, PERSISTENT, RECURSIVE, SEQUENTIAL
from harness.wire import NO_NODE, Reader, blob, text
from security import calls
from security.calls import (
    ADMIN,
    ALICE,
    ALL,
    BOB,
    CREATE,
    DELETE,
    INVALID_ACL,
    NO_AUTH,
    NOBODY,
    OP,
    OPEN,
    READ,
    WRITE,
    Caller,
    acl,
    digest_of,
    superuser,
)
from security.servers import SASL_PROVIDER, start_sole_member, start_standalone

pytestmark = pytest.mark.xdist_group("acl")

CONFIG = "/zookeeper/config"
NODE, PARENT = "node", "parent"


class Request(NamedTuple):
    name: str  # begins with the name of the opcode
    body: Callable[[str], bytes]  # from the path
    checked: str | None = None  # whose ACL decides: NODE or PARENT
    permissions: tuple = ()  # any one is enough

    def __str__(self):
        return self.name

    @property
    def op(self):
        return self.name.split("-")[0]

    @property
    def creates(self):
        return CREATE in self.permissions

    @property
    def writes(self):
        return self.op == "multi" or (self.checked is not None and READ not in self.permissions)


def in_multi(op, body):
    """Puts the operation after an allowed one, which must be rolled back if this one is refused."""
    return lambda path: calls.multi(("setData", calls.set_data("/witness")), (op, body(path)))


def in_multi_read(op, body):
    return lambda path: calls.multi((op, body(path)))


create_container = partial(calls.create, flags=4)
REQUESTS = [
    Request("create", calls.create, PARENT, (CREATE,)),
    Request("create-ephemeral", partial(calls.create, flags=EPHEMERAL), PARENT, (CREATE,)),
    Request("create-sequential", partial(calls.create, flags=SEQUENTIAL), PARENT, (CREATE,)),
    Request("create2", calls.create, PARENT, (CREATE,)),
    Request("createContainer", create_container, PARENT, (CREATE,)),
    Request("createTTL", calls.create_ttl, PARENT, (CREATE,)),
    Request("delete", calls.versioned, PARENT, (DELETE,)),
    Request("exists", calls.watched, NODE, (READ,)),
    Request("getData", calls.watched, NODE, (READ,)),
    Request("setData", calls.set_data, NODE, (WRITE,)),
    Request("getACL", text, NODE, (READ, ADMIN)),
    Request("setACL", partial(calls.set_acl, node_acl=OPEN), NODE, (ADMIN,)),
    Request("getChildren", calls.watched, NODE, (READ,)),
    Request("getChildren2", calls.watched, NODE, (READ,)),
    Request("getAllChildrenNumber", text, NODE, (READ,)),
    Request("multi-create", in_multi("create", calls.create), PARENT, (CREATE,)),
    Request("multi-create2", in_multi("create2", calls.create), PARENT, (CREATE,)),
    Request("multi-createContainer", in_multi("createContainer", create_container), PARENT, (CREATE,)),
    Request("multi-createTTL", in_multi("createTTL", calls.create_ttl), PARENT, (CREATE,)),
    Request("multi-delete", in_multi("delete", calls.versioned), PARENT, (DELETE,)),
    Request("multi-setData", in_multi("setData", calls.set_data), NODE, (WRITE,)),
    Request("multi-check", in_multi("check", calls.versioned), NODE, (READ,)),
    Request("multiRead-getData", in_multi_read("getData", calls.watched), NODE, (READ,)),
    Request("multiRead-getChildren", in_multi_read("getChildren", calls.watched), NODE, (READ,)),
    Request("sync", text),
    Request("ping", lambda _: b""),
    Request("getEphemerals", text),
    Request("whoAmI", lambda _: b""),
    Request("addWatch", partial(calls.numbered, number=PERSISTENT)),
    Request("addWatch-recursive", partial(calls.numbered, number=RECURSIVE)),
    Request("setWatches", partial(calls.set_watches, 3)),
    Request("setWatches2", partial(calls.set_watches, 5)),
]
TESTED_SEPARATELY = {"reconfig", "auth", "sasl", "closeSession", "checkWatches", "removeWatches"}
INTERNAL_OPCODES = {"check", "deleteContainer", "createSession"}


class Identity(NamedTuple):
    name: str
    users: tuple
    grant: Callable[[int], bytes]  # the ACL that gives this identity these permissions
    outsiders: tuple = ()  # the users of sessions that the ACL does not match


def for_alice(permissions):
    return (permissions, "digest", digest_of(ALICE))


IDENTITIES = [
    Identity("world", (), lambda bits: acl((bits, "world", "anyone"))),
    Identity("digest", (ALICE,), lambda bits: acl(for_alice(bits)), outsiders=((), (BOB,), ("alice:wrong",))),
    Identity("the second of two digests", (BOB, ALICE), lambda bits: acl(for_alice(bits))),
    Identity("ip address", (), lambda bits: acl((bits, "ip", "127.0.0.1"))),
    Identity("ip network", (), lambda bits: acl((bits, "ip", "127.0.0.0/8"))),
    Identity(
        "two entries",
        (ALICE,),
        lambda bits: acl(for_alice(bits & (READ | CREATE)), (bits & ~(READ | CREATE), "ip", "127.0.0.1")),
    ),
]
FOREIGN_ACLS = {
    "another user": NOBODY,
    "another address": acl((ALL, "ip", "10.1.2.3")),
    "another network": acl((ALL, "ip", "10.0.0.0/8"), (ALL, "ip", "128.0.0.0/1")),
    "an IPv6 address": acl((ALL, "ip", "0:0:0:0:0:0:0:1")),
}


class Target:
    """A server that the tests share, with its superuser."""

    def __init__(self, server):
        self.port, self.root = server.port, superuser(server.port)
        self.callers, self.paths = {}, 0
        self.root.do("create", calls.create("/witness"))

    def caller(self, *users):
        """A shared session: do not close it, or add credentials."""
        if users not in self.callers:
            self.callers[users] = Caller(self.port, *users)
        return self.callers[users]

    def new_path(self, request, node_acl):
        """Of the znode and its parent, the one that the request checks gets `node_acl`. The other grants nothing."""
        self.paths += 1
        parent = f"/n{self.paths}"
        self.root.do("create", calls.create(parent, node_acl if request.checked == PARENT else NOBODY))
        path = parent + "/child"
        if not request.creates:
            self.root.do("create", calls.create(path, node_acl if request.checked == NODE else NOBODY))
        return path

    def state(self, path):
        """Everything that a refused request must leave unchanged."""
        paths = (path, path.rsplit("/", 1)[0])
        replies = [self.root.request("getData", calls.watched(each)) for each in (*paths, "/witness")]
        replies += [self.root.request("getACL", text(each)) for each in paths]
        return [(error, reply.data[reply.at :]) for error, reply in replies]

    def expect(self, expected, request, caller, node_acl, case):
        path = self.new_path(request, node_acl)
        before = self.state(path)
        assert caller.error(request.op, request.body(path)) == expected, case
        if expected == 0 and request.writes:
            assert self.state(path) != before, case
        else:
            assert self.state(path) == before, case


@pytest.fixture(scope="module")
def standalone(module_sandbox):
    return Target(start_standalone(module_sandbox))


@pytest.fixture(scope="module")
def member(module_sandbox):
    return Target(start_sole_member(module_sandbox))


def check_permissions(target, request):
    expect = target.expect
    expect(0, request, target.root, NOBODY, "the superuser")
    if request.checked is None:
        for identity in IDENTITIES:
            expect(0, request, target.caller(*identity.users), NOBODY, identity.name)
        return
    for name, users, grant, outsiders in IDENTITIES:
        caller = target.caller(*users)
        for permissions in (*request.permissions, ALL):
            expect(0, request, caller, grant(permissions), f"{name} with permissions {permissions}")
        for permissions in (ALL & ~sum(request.permissions), 0):
            expect(NO_AUTH, request, caller, grant(permissions), f"{name} with permissions {permissions}")
        for others in outsiders:
            expect(NO_AUTH, request, target.caller(*others), grant(ALL), f"{name}, requested by {others}")
    for owner, node_acl in FOREIGN_ACLS.items():
        expect(NO_AUTH, request, target.caller(ALICE), node_acl, f"an ACL for {owner}")


@pytest.mark.parametrize("operation", REQUESTS, ids=str)
def test_required_permission(standalone, operation):
    check_permissions(standalone, operation)


@pytest.mark.parametrize("operation", [request for request in REQUESTS if request.writes], ids=str)
def test_required_permission_in_ensemble(member, operation):
    """Writes take a different path in an ensemble."""
    check_permissions(member, operation)


def test_auth_scheme_expands_to_authenticated_ids(standalone):
    alice = standalone.caller(ALICE)
    alice.do("create", calls.create("/own", acl((READ, "auth", ""))))
    reply = standalone.root.do("getACL", text("/own"))
    assert reply.take(">ii") == (1, READ)
    assert (reply.text(), reply.text()) == ("digest", digest_of(ALICE))
    assert alice.error("getData", calls.watched("/own")) == 0
    assert alice.error("setData", calls.set_data("/own")) == NO_AUTH
    for other in (standalone.caller(), standalone.caller(BOB)):
        assert other.error("getData", calls.watched("/own")) == NO_AUTH
    # An IP address is not an authenticated id.
    assert standalone.caller().error("create", calls.create("/other", acl((READ, "auth", "")))) == calls.INVALID_ACL
    for scheme in ("super", "nonsense"):
        assert standalone.root.error("create", calls.create("/other", acl((ALL, scheme, "")))) == calls.INVALID_ACL


def test_get_acl_shows_hashes_only_with_admin_permission(standalone):
    for permissions, shown in ((READ, "alice:x"), (READ | ADMIN, digest_of(ALICE)), (ADMIN, digest_of(ALICE))):
        path = f"/hash{permissions}"
        standalone.root.do("create", calls.create(path, acl(for_alice(ALL), (permissions, "world", "anyone"))))
        reply = standalone.caller().do("getACL", text(path))
        assert reply.take(">ii") == (2, ALL)
        assert (reply.text(), reply.text()) == ("digest", shown), permissions


def test_check_and_remove_watches_reach_only_the_own_session(standalone):
    standalone.root.do("create", calls.create("/watched", NOBODY))
    alice, bob = standalone.caller(ALICE), standalone.caller(BOB)
    any_type = 3
    alice.do("addWatch", calls.numbered("/watched", PERSISTENT))
    for name in ("checkWatches", "removeWatches"):
        assert bob.error(name, calls.numbered("/watched", any_type)) == calls.NO_WATCHER
        assert alice.error(name, calls.numbered("/watched", any_type)) == 0


def test_failed_authentication_grants_nothing(standalone):
    for scheme, data in (("nonsense", b"x"), ("world", b"anyone"), ("super", b""), ("auth", b""), ("sasl", b"x")):
        caller = Caller(standalone.port)
        assert caller.auth(scheme, data) == calls.AUTH_FAILED, scheme
        assert caller.is_closed(), scheme
    # The digest scheme accepts any password: a wrong one is just another id.
    caller = Caller(standalone.port, "super:wrong")
    caller.do("create", calls.create("/witness/x", NOBODY))
    assert caller.error("getData", calls.watched("/witness/x")) == NO_AUTH
    # A server without SASL responds with a null token.
    assert caller.do("sasl", blob(b"\0super\0super")).blob() is None
    assert caller.error("getData", calls.watched("/witness/x")) == NO_AUTH


def test_close_session_deletes_only_its_own_ephemerals(standalone):
    alice, bob = Caller(standalone.port, ALICE), Caller(standalone.port, BOB)
    alice.do("create", calls.create("/witness/a", NOBODY, EPHEMERAL))
    bob.do("create", calls.create("/witness/b", NOBODY, EPHEMERAL))
    alice.do("closeSession")
    assert standalone.root.error("exists", calls.watched("/witness/a")) == NO_NODE
    assert standalone.root.error("exists", calls.watched("/witness/b")) == 0
    bob.close()


def test_every_other_opcode_closes_the_connection(standalone):
    """Shows that REQUESTS is complete."""
    allowed = {request.op for request in REQUESTS} | TESTED_SEPARATELY
    assert not allowed & INTERNAL_OPCODES
    if IS_JAVA:
        # A deliberate difference: Java accepts this internal request from clients, who can then choose any timeout.
        allowed.add("createSession")
    for opcode in sorted({*range(-130, 130), -(2**31), 2**31 - 1} - {OP[name] for name in allowed}):
        caller = superuser(standalone.port)
        sent = caller.send(opcode, calls.create("/witness"))
        if opcode != OP["deleteContainer"]:  # As in Java, that one gets no response.
            xid, _, error = Reader(caller.frame()).take(">iqi")
            assert (xid, error) == (sent, calls.UNIMPLEMENTED), opcode
        assert caller.is_closed(), opcode


def test_reconfig_is_disabled_by_default(standalone):
    assert standalone.root.error("reconfig", calls.reconfig(leaving="2")) == calls.RECONFIG_DISABLED


def test_reconfig_needs_write_permission_on_the_config_znode(member):
    add = calls.reconfig(joining="server.2=127.0.0.1:{}:{}:observer;127.0.0.1:{}".format(*free_ports(3)))
    remove = calls.reconfig(leaving="2")
    for name, users, grant, outsiders in IDENTITIES:
        for permissions, expected in ((WRITE, 0), (ALL & ~WRITE, NO_AUTH), (0, NO_AUTH)):
            member.root.do("setACL", calls.set_acl(CONFIG, grant(permissions)))
            for body in (add, remove):
                assert member.caller(*users).error("reconfig", body) == expected, (name, permissions)
        for others in outsiders:
            member.root.do("setACL", calls.set_acl(CONFIG, grant(ALL)))
            assert member.caller(*others).error("reconfig", add) == NO_AUTH, others
    member.root.do("setACL", calls.set_acl(CONFIG, NOBODY))
    member.root.do("reconfig", add)
    member.root.do("reconfig", remove)


@pytest.mark.parametrize(("schemes", "is_open"), [("digest", True), ("sasl,ip", True), ("sasl", False)])
def test_enforcement_that_admits_an_invented_login_gets_a_warning(sandbox, schemes, is_open):
    settings = {"enforce.auth.enabled": "true", "enforce.auth.schemes": schemes}
    server = sandbox.server(settings | SASL_PROVIDER, "ferrokeeper")
    error = Caller(server.port, "made:up").error("getData", calls.watched("/"))
    assert error == (0 if is_open else calls.AUTH_REQUIRED)
    for output in (sandbox.run([FERROKEEPER, "config", "check", server.config]).stdout, server.log()):
        assert ("keeps no stranger out" in output) == is_open


def test_enforce_auth_refuses_every_request_without_the_scheme(sandbox):
    server = start_standalone(sandbox, {"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest"})
    for name in sorted(OP.keys() - {"auth", "sasl"}):
        caller = Caller(server.port)
        caller.write(struct.pack(">ii", 1, OP[name]) + calls.watched("/"))
        _, zxid, error = Reader(caller.frame()).take(">iqi")
        assert (zxid, error) == (0, calls.AUTH_REQUIRED), name
        assert caller.is_closed(), name
    Caller(server.port, ALICE).do("getData", calls.watched("/"))


def test_auth_scheme_does_not_expand_without_a_bound(start_server):
    """Each entry of the scheme `auth` becomes one entry for each identity of the caller."""
    caller = Caller(start_server(kind="ferrokeeper").port, *(f"{number:01000}:password" for number in range(10)))
    entries = [(ALL, "auth", str(number)) for number in range(1000)]
    assert caller.request("create", calls.create("/few", calls.acl(*entries[:2])))[0] == 0
    assert caller.request("create", calls.create("/many", calls.acl(*entries)))[0] == INVALID_ACL
