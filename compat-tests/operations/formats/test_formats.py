"""Data directories that earlier versions wrote. Every later version must open them, and serve the same tree.

Never replace an archive. When the format changes, add one:

    RECORD=format-3 compat-tests/run operations/formats -k record

An archive has a standalone server and an ensemble of three, and the tree of each. All servers were killed, so each has
a checkpoint and a log. The followers got their data as a snapshot.
"""

import json
import os
import struct
import tarfile
from pathlib import Path

import pytest

from harness import trees
from harness.server import ferrokeeper
from harness.session import set_body
from harness.wire import CREATE, OPEN_ACL, SET, blob, text

HERE = Path(__file__).parent
# A server refuses this one.
FORMAT_1 = HERE / "format-1.tar.gz"
ARCHIVES = sorted(set(HERE.glob("format-*.tar.gz")) - {FORMAT_1})
# The session of the ephemeral znode outlives the test.
SESSION_MS = 3_600_000
SETTINGS = {"maxSessionTimeout": SESSION_MS, "extendedTypesEnabled": "true"}
CREATE_CONTAINER, CREATE_TTL = 19, 21
# In the log of a server that cannot use its RocksDB.
REBUILDS = "loading the tree from version-2"


def tree_of(server):
    """The tree as JSON has it, without the list of members, whose ports differ from run to run."""
    connection = server.connect()
    tree = trees.dump(connection)
    connection.close()
    del tree[trees.CONFIG]
    return json.loads(json.dumps(tree, default=bytes.hex))


@pytest.fixture(params=ARCHIVES, ids=lambda archive: archive.name)
def recorded(request, sandbox):
    return unpack(sandbox, request.param)


def unpack(sandbox, archive):
    directory = sandbox.directory("recorded")
    sandbox.run(["tar", "-xzf", archive, "-C", directory, "--no-same-owner"])
    return directory


def install(recorded, name, server):
    (recorded / name).rename(server.data)
    server.configure()


@pytest.mark.parametrize("name", ["standalone", "member1"])
@pytest.mark.extended
def test_format_1_is_refused_untouched(sandbox, name):
    if name == "standalone":
        server = sandbox.server(SETTINGS, "ferrokeeper", start=False)
    else:
        server = sandbox.ensemble(["ferrokeeper"] * 3, settings=SETTINGS, start=False)[1]
    server.data.mkdir()
    server.configure()
    (unpack(sandbox, FORMAT_1) / name).rename(server.data / "ferrokeeper")

    def contents():
        return {path: path.is_file() and path.read_bytes() for path in server.data.rglob("*")}

    before = contents()
    assert server.spawn().wait_exit() == 3
    assert "export zoo.cfg" in server.log()
    assert contents() == before


@pytest.mark.extended
def test_backup_of_format_1_is_restored(sandbox):
    server = sandbox.server(SETTINGS, "ferrokeeper", start=False)
    server.configure()
    ferrokeeper("restore", unpack(sandbox, HERE / "backup-1.tar.gz"), server.config)
    restored = tree_of(server.start())
    expected = json.loads((unpack(sandbox, FORMAT_1) / "standalone.json").read_text())
    # A restore ends the sessions.
    assert restored.keys() == expected.keys() - {"/before/ephemeral", "/after/ephemeral"}
    for path in ("/before/data", "/before/acl", "/after/data", "/after/ttl"):
        assert restored[path] == expected[path]


def test_standalone_server_opens_old_data(sandbox, recorded):
    server = sandbox.server(SETTINGS, "ferrokeeper", start=False)
    install(recorded, "standalone", server)
    assert "/after/data" in ferrokeeper("history", server.config)
    assert tree_of(server.start()) == json.loads((recorded / "standalone.json").read_text())
    assert REBUILDS not in server.log()
    server.connect().create("/new")


def test_ensemble_opens_old_data(sandbox, recorded):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=SETTINGS, start=False)
    for member in ensemble:
        install(recorded, f"member{member.sid}", member)
        member.spawn()
    ensemble.wait_serving()
    for member in ensemble:
        assert tree_of(member) == json.loads((recorded / "ensemble.json").read_text())
        # A member that cannot read its data would take the leader's.
        assert "the leader sends SNAP" not in member.log()
        assert REBUILDS not in member.log()
    ensemble[1].connect().create("/new")


def populate(server, top):
    """Creates one znode of each kind below `top`."""
    connection = server.connect(SESSION_MS)

    def call(opcode, body):
        assert connection.call(opcode, body)[0] == 0

    connection.create(top)
    connection.create(f"{top}/data", bytes(range(256)))
    call(SET, set_body(f"{top}/data", bytes(range(256)) * 100, -1))
    call(CREATE, text(f"{top}/null") + struct.pack(">i", -1) + OPEN_ACL + struct.pack(">i", 0))
    connection.create(f"{top}/grüße")
    connection.create(f"{top}/ephemeral", flags=1)
    connection.create(f"{top}/sequential-", flags=2)
    read_only = struct.pack(">ii", 1, 1) + text("world") + text("anyone")
    call(CREATE, text(f"{top}/acl") + blob(b"") + read_only + struct.pack(">i", 0))
    call(CREATE_CONTAINER, text(f"{top}/container") + blob(b"") + OPEN_ACL + struct.pack(">i", 4))
    connection.create(f"{top}/container/child")
    # With a child the znode never expires.
    call(CREATE_TTL, text(f"{top}/ttl") + blob(b"") + OPEN_ACL + struct.pack(">iq", 5, 86_400_000))
    connection.create(f"{top}/ttl/child")
    ferrokeeper("cli", "-server", server.connect_string, "--quiet", "setquota", "-n", "100", top)


if "RECORD" in os.environ:

    def test_record(sandbox):
        server = sandbox.server(SETTINGS, "ferrokeeper")
        populate(server, "/before")
        server.stop()
        populate(server.start().wait_first_snapshot(), "/after")
        (sandbox.path / "standalone.json").write_text(json.dumps(tree_of(server)))
        server.kill()

        ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=SETTINGS | {"forceSnapshotSync": "true"})
        populate(ensemble[3], "/before")
        for member in (ensemble[2], ensemble[1]):
            member.stop()
            ensemble.wait_serving(member.spawn())
        populate(ensemble[3], "/after")
        (sandbox.path / "ensemble.json").write_text(json.dumps(tree_of(ensemble[3])))
        ensemble.wait_equal_zxid()
        ensemble.kill()

        def needed(entry):
            return None if Path(entry.name).name.startswith(("ballast", "LOG")) else entry

        with tarfile.open(HERE / f"{os.environ['RECORD']}.tar.gz", "x:gz") as archive:
            for name in ("standalone.json", "ensemble.json"):
                archive.add(sandbox.path / name, name)
            for name, owner in {"standalone": server, **{f"member{m.sid}": m for m in ensemble}}.items():
                archive.add(owner.data, name, filter=needed)
