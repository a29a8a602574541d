"""Every administrative action at every port, as a stranger: the handbook's table in super-user.md."""

import json
import re
import socket
import struct

import pytest

from harness.project import ROOT
from harness.server import SUPER_PASSWORD
from harness.waiting import PATIENCE
from harness.wire import text
from security import calls
from security.admin import PROTECTED_COMMANDS, authorized, get
from security.calls import ALICE, ALL, AUTH_REQUIRED, NO_AUTH, READ, Caller, acl, digest_of, superuser
from security.servers import SASL_PROVIDER, start_sole_member, start_standalone

HAND_OVER, ADMIN = 9002, 9003
STRANGER = "made-up:x"
OF_ALICE, READ_ONLY = acl((ALL, "digest", digest_of(ALICE))), acl((READ, "world", "anyone"))


def request(opcode, body):
    def is_allowed(server, user):
        caller = Caller(server.port, user)
        caller.last_zxid = 0  # as in the response that ends a connection
        error, reply = caller.call(opcode, body)
        caller.drop()
        assert error in (0, NO_AUTH, AUTH_REQUIRED)
        return error == 0 and (opcode != ADMIN or reply.take("?"))

    return is_allowed


def admin_request(number, body=b""):
    return request(ADMIN, struct.pack(">i", number) + body)


def member_query(question):
    return admin_request(1, json.dumps(question).encode())


def reconfig(server, user):
    return request(calls.OP["reconfig"], calls.reconfig(joining=server.line))(server, user)


def command(name, body=None, allowed_status=200):
    def is_allowed(server, user):
        status = server.http("POST" if body else "GET", f"/commands/{name}", body, authorized(f"digest {user}")).status
        assert status in (allowed_status, 403)
        return status == allowed_status

    return is_allowed


def view(name, shows):
    return lambda server, user: shows(get(server, f"/dashboard/api/{name}", f"digest {user}").json())


OPERATE = {
    "top": member_query({"top": {"from": 0, "window": 1000}}),
    "log_level": admin_request(2, text("") + struct.pack(">q", 0)),
    "session": member_query({"find_sessions": {"who": "", "period": {"since": 0, "until": 0}}}),
    "client_log": member_query({"client_log": {"sessions": [1]}}),
    "lock": member_query({"lock": {"path": "/zookeeper", "sessions": []}}),
    "slow": member_query({"slow": {"since": 0}}),
    "clients": member_query({"clients": {"order": "", "offset": 0}}),
    "query": member_query("events"),
    "shed_connections": command("shed_connections", b'{"percentage": 0}'),
    "checkpoint": command("snapshot?streaming=false"),
    "hot paths": view("hot", lambda shown: shown["shows_paths"]),
    "transactions": view("transactions", lambda shown: shown["shows_paths"]),
    "users": view("sessions", lambda shown: "users" in shown["sessions"][0]),
}
READ_TREE = {"snapshot": command("snapshot")}
READ_LOG = {"backup": admin_request(4, struct.pack(">iqq", 1, 0, 0))}
# A member authorizes a restore before saying that only a standalone server restores.
REPLACE_TREE = {
    "restore": command("restore", b"x", allowed_status=503),
    "revoke_session": admin_request(20, struct.pack(">q", 1)),
    "disconnect_session": admin_request(21, struct.pack(">q", 1)),
    "close_session": admin_request(22, struct.pack(">q", 1)),
}
MANAGE_MEMBERS = {
    "drain": admin_request(3, struct.pack(">?i", False, 0)),
    "rebalance": admin_request(9, struct.pack(">i?", 1000, False)),
    "settings": admin_request(5),
    "hand-over": request(HAND_OVER, struct.pack(">?q", False, -1)),
    "reconfig": reconfig,
}
BY_DEFAULT = OPERATE | READ_TREE | REPLACE_TREE
BY_ACL = BY_DEFAULT | MANAGE_MEMBERS
ACTIONS = BY_ACL | READ_LOG

PROTECT = ("create", calls.create("/a", OF_ALICE))
# The super user's requests, what a stranger may do afterwards, and what Alice may do beyond that.
TREES = {
    "default": ([], BY_DEFAULT, {}),
    "protected znode": ([PROTECT], OPERATE, BY_DEFAULT),
    "deleted protected znode": ([PROTECT, ("delete", calls.versioned("/a"))], OPERATE | READ_TREE | REPLACE_TREE, {}),
    "read-only znode": ([("create", calls.create("/a", READ_ONLY))], OPERATE | READ_TREE, {}),
    "protected root": ([("setACL", calls.set_acl("/", OF_ALICE))], {}, BY_DEFAULT),
    "delegated config": ([("setACL", calls.set_acl("/zookeeper/config", OF_ALICE))], OPERATE | REPLACE_TREE, BY_ACL),
}


def allowed(server, user):
    return {name for name, is_allowed in ACTIONS.items() if is_allowed(server, user)}


def test_every_action_is_in_the_table():
    requests = re.findall(r"const (\w+): AdminCommand", (ROOT / "src/proto/src/additions/admin.rs").read_text())
    assert requests and {*map(str.lower, requests), *PROTECTED_COMMANDS} <= ACTIONS.keys()


@pytest.mark.parametrize("tree", TREES)
def test_every_action_at_every_port(sandbox, tree):
    requests, of_stranger, of_alice = TREES[tree]
    server = start_sole_member(sandbox, kind="ferrokeeper")
    root = superuser(server.port)
    for name, body in requests:
        root.do(name, body)
    assert allowed(server, STRANGER) == set(of_stranger)
    assert allowed(server, ALICE) == set(of_stranger | of_alice)
    assert allowed(server, SUPER_PASSWORD) == set(ACTIONS)


def test_stranger_may_do_nothing_where_clients_must_log_in(sandbox):
    jaas = sandbox.path / "jaas.conf"
    jaas.write_text('Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob="secret"; };')
    settings = SASL_PROVIDER | {"sessionRequireClientSASLAuth": "true"}
    server = start_sole_member(sandbox, settings, "ferrokeeper", flags=[f"-Djava.security.auth.login.config={jaas}"])
    sandbox.on_close(Caller(server.port).drop)  # a session for the dashboard to list
    assert allowed(server, STRANGER) == set()


def test_restore_spares_a_znode_that_was_protected_during_the_upload(sandbox):
    server = start_standalone(sandbox, kind="ferrokeeper")
    as_stranger, root = f"digest {STRANGER}", superuser(server.port)
    snapshot = get(server, "/commands/snapshot", as_stranger).body

    with socket.create_connection(("127.0.0.1", server.admin_port), PATIENCE) as upload:
        headers = f"Authorization: {as_stranger}\r\nExpect: 100-continue\r\nContent-Length: {len(snapshot)}"
        upload.sendall(f"POST /commands/restore HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n".encode())
        response = upload.makefile("rb")
        assert b" 100 " in response.readline() + response.readline()
        root.do(*PROTECT)
        upload.sendall(snapshot)
        assert b" 403 " in response.readline()
    assert root.exists("/a")
