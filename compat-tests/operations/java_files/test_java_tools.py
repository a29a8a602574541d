"""ZooKeeper's own tools work on Ferrokeeper's files."""

import base64
import re
import shutil

import pytest

from harness import java
from harness.project import FERROKEEPER, ROOT
from operations.java_files.files import (
    REBUILT,
    chop_log,
    create,
    java_tool,
    logs,
    quarantined,
    served,
    snapshots,
    start_as,
    take_snapshot,
)

pytestmark = pytest.mark.java


@pytest.fixture
def server(sandbox):
    return sandbox.server({"dataLogDir": sandbox.directory("logs")}, "ferrokeeper", admin=True)


def run_apaches_zkcleanup(sandbox, server, jvm):
    scripts = sandbox.directory("scripts")
    # Debian's zkEnv.sh would override the variables.
    (scripts / "zkEnv.sh").touch()
    script = shutil.copy("/usr/share/zookeeper/bin/zkCleanup.sh", scripts)
    variables = {
        "JAVA": "java" if jvm == "real" else sandbox.stand_in(),
        "JVMFLAGS": " ".join(java.SHORT_JVM),
        "CLASSPATH": java.classpath(logging=False),
        "ZOOCFG": server.config,
    }
    sandbox.run([script, "-n", "3"], env=variables)


def run_our_zkcleanup(sandbox, server, *arguments):
    script = [ROOT / "docker/bin/zkCleanup.sh", "--config", server.config.parent]
    sandbox.run([*script, *arguments], env={"FERROKEEPER": FERROKEEPER})


@pytest.mark.zkserver_script
@pytest.mark.parametrize("jvm", ["real", "stand-in", "our-script"])
def test_zkcleanup_beside_the_running_server(sandbox, server, jvm):
    names = [f"n{number}" for number in range(5)]
    for name in names:
        create(server, name)
        take_snapshot(server)
    create(server, "last")
    old_snapshots, old_logs = snapshots(server), logs(server)
    assert (len(old_snapshots), len(old_logs)) == (6, 6)

    if jvm == "our-script":
        run_our_zkcleanup(sandbox, server, "-n", "3")
    else:
        run_apaches_zkcleanup(sandbox, server, jvm)
    # The last log that begins before the oldest snapshot stays.
    assert (snapshots(server), logs(server)) == (old_snapshots[3:], old_logs[2:])

    create(server, "later")
    assert server.stop() == 0
    assert "files_lost" not in server.log()
    assert snapshots(server) == old_snapshots[3:], "the stop found files missing"
    shutil.rmtree(server.data / "ferrokeeper")
    assert served(server.start()) == {*names, "last", "later"}


def test_zkcleanup_takes_the_directory_as_an_argument(sandbox):
    server = sandbox.server(kind="ferrokeeper", admin=True)
    for number in range(4):
        create(server, f"n{number}")
        take_snapshot(server)
    before = snapshots(server)
    run_our_zkcleanup(sandbox, server, server.data, "-n", "3")
    assert snapshots(server) == before[-3:] != before


@pytest.mark.parametrize("suffix", ["gz", "snappy"])
def test_zkcleanup_does_not_count_snapshots_that_a_power_cut_has_zeroed(sandbox, server, suffix):
    for number in range(4):
        create(server, f"n{number}")
        take_snapshot(server)
    assert server.stop() == 0
    intact = snapshots(server)
    for zxid in (100, 101, 102):
        (server.data / f"version-2/snapshot.{zxid:x}.{suffix}").write_bytes(bytes(4096))

    run_our_zkcleanup(sandbox, server, "-n", "3")
    assert [snapshot for snapshot in intact if snapshot.exists()] == intact[-3:]


def test_toolkits_read_the_files_of_the_running_server(sandbox, server):
    create(server, "first", "second")
    [log] = logs(server)
    listing = java_tool(sandbox, "persistence.TxnLogToolkit", "--dump", log)
    assert re.findall(r" zxid 0x(\w+) (\w+)", listing) == [
        ("1", "createSession"),
        ("2", "create"),
        ("3", "create"),
        ("4", "closeSession"),
    ]
    assert "/second,second," in listing
    assert "EOF reached after 4 txns" in listing
    assert "CRC ERROR" not in listing

    connection = server.connect()
    connection.create("/ephemeral", flags=1)
    take_snapshot(server)
    listing = java_tool(sandbox, "SnapshotFormatter", "-d", snapshots(server)[-1])
    assert {"/first", "/second", "/ephemeral"} < set(listing.splitlines())
    assert f"data = {base64.b64encode(b'second').decode()}" in listing
    assert f"{connection.session.id:#016x}, {connection.session.timeout}, 1" in listing


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_start_after_logchopper_serves_the_earlier_tree(sandbox, end):
    server = sandbox.server({}, "ferrokeeper")
    zxid = create(server, "kept")
    create(server, "chopped")
    getattr(server, end)()
    chop_log(sandbox, server, zxid)

    assert served(server.start()) == {"kept"}
    if end == "stop":  # The state has the chopped write.
        assert REBUILT in server.log()
        assert quarantined(server) == ["rolled-back"]
        server.wait_alarm("files_lost")
    create(server, "later")
    server.kill()
    assert served(start_as(server, "java" if end == "stop" else "ferrokeeper")) == {"kept", "later"}
