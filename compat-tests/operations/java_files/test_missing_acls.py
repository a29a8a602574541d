"""A znode in Java's snapshot names an ACL that the snapshot lacks (ZOOKEEPER-4689)."""

import struct

from harness.java_files import write_java_files, znode
from harness.server import SUPER_DIGEST, SUPER_PASSWORD
from harness.wire import CREATE, GET, OPEN_ACL, text
from operations.trial.recording import trial

SET_ACL, NO_AUTH = 7, -102
# What stands in for a missing ACL. The server drops the duplicate from a client's request.
NOBODY_TWICE = struct.pack(">i", 2) + 2 * (struct.pack(">i", 0) + text("world") + text("anyone"))
FINDING = "lacks the ACL of /lost (ZOOKEEPER-4689)"


def set_acl(path, acl, version):
    return SET_ACL, text(path) + acl + struct.pack(">i", version)


def write_files(server):
    """Three znodes name a missing ACL, and the log supplies two of those."""
    znodes = [znode(path, czxid=1, acl=7) for path in ("/lost", "/set-later", "/created-later")]
    create = CREATE, text("/created-later") + text("") + OPEN_ACL + struct.pack(">?i", False, 3)
    write_java_files(server.data, 5, znodes, [set_acl("/set-later", OPEN_ACL, 1), create])


def findings(server):
    return [line for line in server.log().splitlines() if "lacks the ACL" in line]


def test_each_start_names_the_znode_until_a_super_user_sets_its_acl(start_server):
    server = start_server({"DigestAuthenticationProvider.superDigest": SUPER_DIGEST}, "ferrokeeper", start=False)
    write_files(server)
    server.start().wait_log(FINDING)
    read = GET, text("/lost") + b"\0"
    assert server.connect().call(*read)[0] == NO_AUTH

    # A znode that a client has closed to everybody is no finding.
    assert server.connect().call(*set_acl("/set-later", NOBODY_TWICE, -1))[0] == 0
    server.stop()
    server.start().wait_log(FINDING)

    server.session(auth=SUPER_PASSWORD).write(*set_acl("/lost", OPEN_ACL, -1))
    assert server.connect().call(*read)[0] == 0
    server.stop()
    assert findings(server.start()) == []


def test_member_names_the_znode_only_after_the_replay(sandbox):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, start=False)
    for member in ensemble:
        write_files(member)

    for member in ensemble.start():
        member.wait_log("lacks the ACL")
        [finding] = findings(member)
        assert FINDING in finding


def test_trial_names_the_znode(sandbox, start_server):
    server = start_server(kind="ferrokeeper", start=False)
    write_files(server)
    server.configure()
    steps = trial(sandbox, server.config)["steps"]
    assert len([step for step in steps if FINDING in step]) == 1
