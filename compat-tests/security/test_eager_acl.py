"""With `enableEagerACLCheck`, a member refuses a write before it becomes a transaction."""

import struct

from harness.wire import blob, text
from operations.admin.helpers import open_session, restrict
from security.calls import NO_AUTH, OP

ANY_VERSION = struct.pack(">i", -1)


def test_set_data_needs_the_znode_and_delete_its_parent(start_ensemble):
    follower = start_ensemble(flags=["-Dzookeeper.enableEagerACLCheck=true"]).followers()[0]
    session = open_session(follower)
    for path in ("/closed", "/closed/open", "/closed/open/closed"):
        session.create(path)
    for path in ("/closed", "/closed/open/closed"):
        restrict(session, path)
    set_data = lambda path: session.write(OP["setData"], text(path) + blob(b"") + ANY_VERSION)[0]
    delete = lambda path: session.write(OP["delete"], text(path) + ANY_VERSION)[0]

    zxid = follower.zxid()
    assert [set_data("/closed"), delete("/closed/open")] == [NO_AUTH, NO_AUTH]
    assert follower.zxid() == zxid
    assert [set_data("/closed/open"), delete("/closed/open/closed")] == [0, 0]
