"""What operators do to ZooKeeper's files and members: the handbook's table under "Copy, move or delete files".

Each row is played with Java and with Ferrokeeper. Both must serve in the end, and Ferrokeeper must have every znode that
Java has. Where a row says `start_as_advised`, Ferrokeeper may first need the one command that its own message names.
At the end, Ferrokeeper must serve the same znodes without its directory `ferrokeeper`.
"""

import os
import re
import shutil
import socket
import struct

import pytest

from harness import java
from harness.java_files import write_java_files, znode
from harness.needs import UNSHARE_MOUNTS
from harness.waiting import PATIENCE, eventually
from harness.wire import CREATE, NODE_EXISTS, OPEN_ACL, blob, create_body, text
from operations.handbook.pages import HANDBOOK
from operations.java_files.files import chop_log, has_snapshot_after, logs, put_back, snapshots, zxid_of
from operations.practices.deployment import Deployment, age, batch, purge_by_age

PRACTICES = {}


def practice(title, keeps=("before",), marks=()):
    """Adds a row. `title` is the handbook's, and `keeps` names the batches that must survive even if Java loses them."""

    def add(play):
        PRACTICES[title] = pytest.param(play, keeps, id=play.__name__, marks=marks)

    return add


EVERYTHING = ("before", "after")

# -- copies --


@practice("Restore one member from a copy of the stopped server", EVERYTHING)
def one_from_a_cold_copy(site):
    member, *_ = site.install()
    site.stop(member)
    copy = site.copy(member.data)
    site.start()
    site.write("after")
    site.stop(member)
    put_back(copy, member.data)
    site.start()


@practice("Restore all members from copies of the stopped servers")
def all_from_cold_copies(site):
    members = site.install()
    site.stop()
    copies = {member.data: site.copy(member.data) for member in members}
    site.start()
    site.write("after")
    site.stop()
    for volume, copy in copies.items():
        put_back(copy, volume)
    site.start()


@practice("Restore one member, or all, from crash-consistent disk snapshots")
def from_disk_snapshots(site):
    members = site.install()
    copies = {member: site.disk_snapshot(member) for member in members}
    site.write("after")
    for restored in (members[:1], members):
        site.stop(*restored)
        for member in restored:
            put_back(copies[member], member.data)
        site.start()
        site.observe()


@practice("Restore a member from an old snapshot while the most recent member is down", EVERYTHING)
def old_snapshot_meets_a_lagging_member(site):
    restored, lagging, complete = site.install()
    copy = site.disk_snapshot(restored)
    site.restart()
    site.write("between")
    if not site.is_java:
        # Only an informant can tell that the copy is old: any position in the new epoch does.
        lagging.wait_position(restored, site.ensemble.wait_equal_zxid() >> 32 << 32)
    site.stop(lagging)
    site.write("after")
    site.ensemble.kill()
    put_back(copy, restored.data)
    site.spawn(restored, lagging)
    waits = lambda: not site.is_java and "lost_data" in restored.alarms()
    eventually("the restored member to serve or to wait", lambda: restored.mode() or waits())
    site.start(complete)


@practice("Restore `dataDir` and `dataLogDir` from snapshots taken seconds apart")
def volumes_seconds_apart(site):
    members = site.install(log_volumes=True, admin=True)
    copies = {member.logs: site.disk_snapshot(member, member.logs) for member in members}
    site.write("after")
    site.save_trees()
    copies |= {member.data: site.disk_snapshot(member) for member in members}
    site.ensemble.kill()
    for volume, copy in copies.items():
        put_back(copy, volume)
    site.start()


@practice("Restore a file-by-file copy of a running server")
def from_a_hot_copy(site):
    [server] = site.install(1)
    with site.client() as client:
        # As the handbook says, a copy is repeated if a file has vanished.
        copy = eventually("a copy", lambda: copy_between_writes(server.data, site.sandbox.directory("copy"), client))
    server.kill()
    put_back(copy, server.data)
    site.start_as_advised()


def copy_between_writes(volume, copy, client):
    """Returns the copy, or None where `cp` would fail."""
    # The worst order: the log comes before the mark that says how far the log must reach.
    for file in sorted((path for path in volume.rglob("*") if not path.is_dir()), reverse=True):
        target = copy / file.relative_to(volume)
        target.parent.mkdir(parents=True, exist_ok=True)
        client.set("/", b"")
        if file.name == "ack-mark":
            mark = file.read_bytes()
            eventually("the mark to advance", lambda: client.set("/", b"") and file.read_bytes() != mark)
        try:
            shutil.copy2(file, target)
        except FileNotFoundError:
            return None
    return copy


@practice("Restore a nightly copy of `version-2`")
def version_2_from_a_copy(site):
    [server] = site.install(1)
    files = server.data / "version-2"
    hot = site.copy(files)
    site.stop()
    cold = site.copy(files)
    site.start()
    for copy in (cold, hot):
        delete_batch(site, "before")
        site.stop()
        put_back(copy, files)
        site.start()
        site.observe()


@practice("Copy saved files over those in `version-2`")
def copy_over_the_files(site):
    members = site.install()
    copies = {member: site.copy(member.data / "version-2") for member in members}
    delete_batch(site, "before")
    site.ensemble.wait_equal_zxid()
    site.ensemble.kill()
    for member, copy in copies.items():
        shutil.copytree(copy, member.data / "version-2", dirs_exist_ok=True)
    site.start()


@practice("Restore a snapshot without its logs")
def snapshot_alone(site):
    [server] = site.install(1, admin=True)
    site.save_trees()
    delete_batch(site, "before")
    site.stop()
    keep_only(server, {snapshots(server)[-1]})
    site.start()


@practice("Go back by deleting the newest files")
def newest_files_deleted(site):
    [server] = site.install(1)
    site.stop()
    older = set(server.data.glob("version-2/*"))
    site.start()
    delete_batch(site, "before")
    site.stop()
    keep_only(server, older)
    site.start()


@practice("Restore a snapshot on one member of five, and empty the others")
def four_of_five_initialized(site):
    restored, *others = site.install(5, settings={"snapCount": 20})
    site.write_until_snapshots()
    saved = snapshots(restored)[-1]
    eventually("the snapshot", lambda: has_snapshot_after(restored, zxid_of(saved) - 1))
    copy = shutil.copy(saved, site.sandbox.directory("saved"))
    delete_batch(site, "before")
    site.stop()
    for member in site.ensemble:
        keep_only(member, set())
    shutil.copy(copy, saved)
    for member in others:
        (member.data / "initialize").touch()
    site.start(restored, *others[:2])
    site.start()


def keep_only(server, files):
    for file in set(server.data.glob("version-2/*")) - files:
        file.unlink()


def delete_batch(site, label):
    """Returns the last zxid at which the batch was complete."""
    with site.client() as client:
        zxid = client.set("/", b"").mzxid
        for name in batch(label):
            assert client.delete(f"/{name}") == 0
    return zxid


@practice("Restore a mirror that `rsync` has kept without `--delete`", EVERYTHING)
def from_a_mirror_with_old_files(site):
    [server] = site.prepare(1)
    write_java_files(server.data, 0, [], creates("before"))
    mirror = site.copy(server.data)
    for label in ("between", "after"):
        site.start()
        site.write(label)
        shutil.copytree(site.disk_snapshot(server), mirror, dirs_exist_ok=True)
        site.stop()
    put_back(mirror, server.data)
    site.start()


def creates(label):
    """A batch, as the first transactions of Java's log."""
    return [
        (CREATE, text(f"/{name}") + text(name) + OPEN_ACL + struct.pack(">?i", False, cversion))
        for cversion, name in enumerate(sorted(batch(label)), 1)
    ]


@practice("Undo a wrong delete without a backup")
def wrong_delete_undone(site):
    [server] = site.install(1, settings={"autopurge.snapRetainCount": 30, "autopurge.purgeInterval": 24})
    zxid = delete_batch(site, "before")
    site.stop()
    if site.is_java:
        chop_log(site.sandbox, server, zxid)
    site.start()
    if not site.is_java:
        server.write("dump.jsonl", site.run(server, f"tree dump / --from zoo.cfg --zxid {zxid:#x}"))
        site.run(server, f"tree load dump.jsonl --server {server.connect_string}")


@practice("Restore a copy under another user and path", marks=pytest.mark.mounts)
def another_user_and_path(site):
    [server] = site.install(1)
    site.stop()
    original, server.data = server.data, site.sandbox.directory("elsewhere") / "zookeeper"
    # Without the files' times and modes, as by `cp -r`.
    shutil.copytree(original, server.data, copy_function=shutil.copyfile)
    shutil.rmtree(original)
    server.configure_standalone()
    # In this namespace, the process and the copy belong to an unprivileged user.
    server.wrapper = ["unshare", "--map-user=4321", "--map-group=4321"]
    site.start()


@practice("Copy one member's directory to a new member")
def new_member_from_a_copy(site):
    source, *_ = site.install()
    site.stop()
    put_back(source.data, site.ensemble.add(site.kind).data)
    for member in site.ensemble:
        member.configure()
    site.start()


@practice("Clone production for staging, and the clone reaches production", EVERYTHING)
def clone_reaches_production(site):
    reached, _, source = site.install()
    staging = site.machines(3)
    _, empty, clone = staging
    clone.configure()
    put_back(site.disk_snapshot(source), clone.data)
    if not site.is_java:
        site.run(clone, "ensemble recover zoo.cfg")
    site.write("after")
    clone.configure([reached, empty, clone])
    staging.wait_serving(clone.spawn(), empty.spawn())
    wait_for_alarm(site, reached)
    site.observe()
    staging.kill()
    site.restart()


def wait_for_alarm(site, member):
    """Reads the log, because the alarm ends when the real member of that id speaks."""
    if not site.is_java:
        member.wait_log("foreign_member")


# -- cron jobs --


@practice("Delete all old files in `dataDir` by age", EVERYTHING)
def all_files_purged_by_age(site):
    members = site.install(settings={"snapCount": 20})
    if not site.is_java:
        site.restart()  # Puts the tree into RocksDB's tables.
    for member in members:
        age(member.data)
    site.write("after")
    site.write_until_snapshots()
    for member in members:
        assert "currentEpoch" in purge_by_age(member.data, "*")
    site.restart()


@practice("Delete old `snapshot.*` and `log.*` by age, and go back to Java after a crash", EVERYTHING)
def snapshots_purged_by_age(site):
    [server] = site.install(1, settings={"snapCount": 20})
    age(server.data)
    site.write("after")
    site.write_until_snapshots()
    assert "snapshot.0" in purge_by_age(server.data, "snapshot.*")
    purge_by_age(server.data, "log.*")
    server.kill()
    server.kind = "java"
    site.start()


@practice("Delete all logs after a restart")
def logs_deleted_after_a_restart(site):
    [server] = site.install(1)
    site.restart()
    server.wait_first_snapshot()
    site.stop()
    for log in logs(server):
        log.unlink()
    site.start()


@practice("Delete old `*.log` files in the data directories", EVERYTHING)
def text_logs_purged(site):
    [server] = site.install(1, log_volumes=True, admin=not site.is_java)
    (server.logs / "zookeeper.log").touch()
    age(server.data)
    age(server.logs)
    assert purge_by_age(server.logs, "*.log") == {"zookeeper.log"}
    purge_by_age(server.data, "*.log")
    site.write("after")
    if not site.is_java:
        site.save_trees()
    site.observe()
    assert server.stop() == 0 or site.is_java
    site.start()


# -- Java's files --


@practice("Start on Java's files when the disk has room for only two more snapshots", marks=pytest.mark.mounts)
def tight_disk(site):
    [server] = site.prepare(1)
    original = site.sandbox.directory("original")
    large = [znode("/large"), *(znode(f"/large/{number}", os.urandom(100_000)) for number in range(400))]
    write_java_files(original, 1, large, creates("before"))
    server.data.mkdir()
    # The tree takes 38 MiB, and 85 MiB stay free.
    fill = 'mount -t tmpfs -o size=512m none "$0"; cp -r "$1"/. "$0"; fallocate -l 388M "$0/other"; shift; exec "$@"'
    server.wrapper = [*UNSHARE_MOUNTS, "sh", "-ec", fill, server.data, original]
    site.start()
    with site.client() as client:
        assert client.exists("/large").children == 400


@practice("Start on the logs of a 3.4 ensemble that has no snapshot yet")
def logs_without_a_snapshot(site):
    epoch = 2
    *quorum, _ = site.prepare(settings={"snapshot.trust.empty": "true"})
    for member in quorum:
        write_java_files(member.data, epoch << 32, [], creates("before"))
        (member.data / f"version-2/snapshot.{epoch << 32:x}").unlink()
        for name in ("acceptedEpoch", "currentEpoch"):
            (member.data / "version-2" / name).write_text(str(epoch))
    site.start(*quorum)


# -- volumes --


@practice("Lose `dataLogDir` on all members")
def log_volumes_lost(site):
    members = site.install(log_volumes=True, admin=True)
    site.save_trees()
    site.stop()
    for member in members:
        shutil.rmtree(member.logs)
        member.logs.mkdir()
    site.start_as_advised()


@practice("Give one of two voters a new disk")
def one_of_two_disks_replaced(site):
    members = site.install(2)
    [follower] = site.ensemble.followers()
    site.stop(follower)
    follower.wipe()
    site.start()
    site.observe()
    assert site.is_java or not any("data_may_be_lost" in member.alarms() for member in members)


@practice("Swap two members' volumes", EVERYTHING)
def volumes_swapped(site):
    one, other, _ = site.install()
    site.stop(one)
    site.write("after")
    site.stop(other)
    one.data, other.data = other.data, one.data
    one.configure()
    other.configure()
    site.start()


@practice("Move `dataLogDir` to a new disk")
def log_volume_moved(site):
    [server] = site.install(1, log_volumes=True)
    site.stop()
    old = server.logs
    server.add_log_volume("new-disk")
    server.configure_standalone()
    put_back(old, server.logs)
    shutil.rmtree(old)
    site.start()


@practice("Move `version-2` off a full disk, and leave a link", EVERYTHING, marks=pytest.mark.mounts)
def version_2_linked(site):
    [server] = site.install(1)
    site.stop()
    moved = shutil.move(server.data / "version-2", site.sandbox.directory("large-disk"))
    fill = 'mount -t tmpfs -o size=64m none "$0"; ln -s "$1" "$0"; fallocate -l 62M "$0/other"; shift; exec "$@"'
    server.wrapper = [*UNSHARE_MOUNTS, "sh", "-ec", fill, server.data, moved]
    site.start()
    site.write("after")


@practice("Add `dataLogDir` later")
def log_volume_added(site):
    [server] = site.install(1)
    server.kill()
    server.add_log_volume()
    server.configure_standalone()
    # Neither server starts until the logs are moved.
    for log in list(server.data.glob("version-2/log.*")):
        (server.logs / "version-2").mkdir(exist_ok=True)
        shutil.move(log, server.logs / "version-2")
    site.start()


@practice("Start twice on one directory", EVERYTHING)
def started_twice(site):
    [server] = site.install(1)
    assert site.sandbox.run(server.command(), check=False).returncode != 0
    site.write("after")
    server.kill()
    site.start()


# -- members --


@practice("Change every host name")
def hosts_changed(site):
    members = site.install()
    site.stop()
    for member in members:
        member.host = f"127.0.1.{member.sid}"
    for member in members:
        member.configure()
    site.start()


@practice("Change every `myid`")
def ids_changed(site):
    members = site.install()
    site.stop()
    # Two of the new ids have been another member's, and one is new.
    for member in members:
        member.sid += 1
    for member in members:
        member.configure()
    site.start()


@practice("Grow from one server to three, and the empty members start first")
def empty_members_start_first(site):
    [first] = site.install(1)
    site.stop()
    site.start(site.ensemble.add(site.kind), site.ensemble.add(site.kind))
    first.configure()
    site.start()


@practice("Shrink from three members to one, and grow again with the old volumes", EVERYTHING)
def shrunk_and_grown(site):
    first, second, third = site.install()
    site.stop()
    first.configure_standalone()
    site.start(first)
    site.write("after")
    site.stop()
    first.configure()
    site.spawn(first)
    site.start_as_advised(second)
    site.start_as_advised(third)


@practice("Stop a member that has too little memory")
def small_member_stopped(site):
    site.install()
    small, mebibytes = site.ensemble.followers()[0], 64
    site.stop(small)
    small.settings["memory.limit"], small.jvm = f"{mebibytes}m", (f"-Xmx{mebibytes}m", *java.SHORT_JVM)
    small.configure()
    site.start()
    site.stop(small)
    with site.client() as client:
        client.ensure("/large")
        for number in range(mebibytes):
            create = create_body(f"/large/{number}", bytes(1_000_000), 0)
            eventually("a create to succeed", lambda: client.write(CREATE, create)[0] in (0, NODE_EXISTS), interval=0.5)


@practice("A stranger announces a recovery at an election port")
def forged_recovery(site):
    member, *_ = site.install()
    dial = lambda: socket.create_connection(("127.0.0.1", member.election_port), PATIENCE)
    identity = b"0" * 16
    if not site.is_java:
        with dial() as stranger:
            stranger.sendall(b"\xffhow are")
            identity = re.search(rb"identity=(\w{16})", stranger.makefile("rb").read())[1]
    greeting = struct.pack(">qq", -65536, 3) + text("127.0.0.1:1")
    vote = struct.pack(">iqqqqi", 0, 3, 0, 1, 0, 2) + text("")
    trailer = b"ferrokeeperidentity=5555555555555555\nconfirmed=true\npredecessor=%s\n" % identity
    with dial() as stranger:
        stranger.sendall(greeting + blob(vote + trailer))
        stranger.recv(1)
        wait_for_alarm(site, member)
    site.observe()
    site.restart()


def outcome(sandbox, kind, play):
    site = Deployment(sandbox, kind)
    play(site)
    site.observe()
    if not site.is_java:
        site.assert_version_2_decides()
    site.ensemble.kill()
    return site.observed


@pytest.mark.java
@pytest.mark.parametrize(("play", "keeps"), list(PRACTICES.values()))
def test_never_worse_than_java(sandbox, play, keeps):
    promised = set().union(*map(batch, keeps))
    for of_java, ours in zip(outcome(sandbox, "java", play), outcome(sandbox, "ferrokeeper", play), strict=True):
        assert (of_java | promised) - ours == set()


@pytest.mark.standard
def test_handbook_has_the_same_rows():
    section = (HANDBOOK / "data-files.md").read_text().split("\n## Copy, move or delete files\n")[1].split("\n## ")[0]
    assert re.findall(r"^\| (.*?) \|", section, re.M)[1:] == list(PRACTICES)
