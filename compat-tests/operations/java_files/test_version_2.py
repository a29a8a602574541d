"""`version-2` decides: a server has the tree that Java would load from those files."""

import shutil
import struct

import pytest

from ensemble.local_sessions import LOCAL_SESSIONS, Connection
from harness.java_files import write_java_files, znode
from harness.server import ferrokeeper
from harness.waiting import eventually
from harness.wire import CREATE, OPEN_ACL, text
from operations.java_files.files import create, served, start_as


@pytest.mark.java
def test_java_has_a_write_in_the_place_of_an_orphan(start_server):
    server = start_server(kind="ferrokeeper", start=False)
    write_java_files(server.data, 5, [znode("/owner", b"old", czxid=1, owner=0x1234)])
    create(server.start(), "owner")
    server.kill()
    assert served(start_as(server, "java")) == {"owner"}


def test_first_start_logs_the_version_and_what_is_on_disk(sandbox):
    member = sandbox.ensemble(["ferrokeeper"] * 3, start=False, stand_in=sandbox.stand_in())[1]
    creates = [(CREATE, text(f"/{n}") + text("") + OPEN_ACL + struct.pack(">?i", False, n)) for n in (1, 2, 3)]
    write_java_files(member.data, 0, [], creates)
    member.spawn().wait_log("the data on disk reaches zxid 0x3. Its last 3 transactions are applied once a leader")
    assert f"starting Ferrokeeper {ferrokeeper('--version').split()[1]}" in member.log()


def test_read_only_member_serves_its_whole_log_without_the_commit_mark(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=LOCAL_SESSIONS | {"readonlymode.enabled": "true"})
    member = ensemble[1]
    create(member, "logged")
    ensemble.wait_equal_zxid()
    ensemble.kill()
    shutil.rmtree(member.data / "ferrokeeper")
    member.spawn()
    eventually("read-only mode", lambda: member.mode() == "read-only")
    assert Connection(member, read_only=True).exists("/logged")
