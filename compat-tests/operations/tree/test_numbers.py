"""The request that raises a counter or a version, and how `tree load` uses it or does without."""

import struct
import threading

import pytest
from kazoo.security import make_acl

from harness import trees
from harness.project import FERROKEEPER
from harness.relay import Relay
from harness.session import CHILDREN_CHANGED, DATA_CHANGED
from harness.waiting import PATIENCE
from harness.wire import BAD_VERSION, NODE_EXISTS, create_body, text
from operations.tree.raises import (
    ACL_VERSION,
    COUNTER,
    DATA_VERSION,
    LARGE,
    RAISE,
    assert_raises,
    assert_steps,
    dump_with,
    load,
    numbers,
    raise_number,
)
from operations.tree.site import BOB, CREATE_CONTAINER, FAILED, INCOMPLETE, SUPER, Site
from operations.trial.recording import trial

BAD_ARGUMENTS, NO_AUTH, NO_CHILDREN = -8, -102, -108
ALL_PERMISSIONS = dict.fromkeys(["read", "write", "create", "delete", "admin"], True)


@pytest.fixture
def site(sandbox):
    return Site(sandbox)


def withhold(site, path, permission):
    site.zk.set_acls(path, [BOB, make_acl("world", "anyone", **ALL_PERMISSIONS | {permission: False})])


@pytest.mark.parametrize(
    ("number", "permission"),
    [(COUNTER, "create"), (COUNTER, "delete"), (DATA_VERSION, "write"), (ACL_VERSION, "admin")],
)
def test_raise_needs_an_administrator_with_the_rights_on_the_znode(site, number, permission):
    stranger = site.server.connect()
    for path in ("/open", "/protected"):
        stranger.create(path)
    withhold(site, "/protected", permission)
    assert raise_number(stranger, "/protected", number, 10) == NO_AUTH
    assert raise_number(stranger, "/open", number, 10) == 0
    withhold(site, "/", permission)
    assert raise_number(stranger, "/open", number, 20) == NO_AUTH


@pytest.mark.parametrize("number", [COUNTER, DATA_VERSION, ACL_VERSION])
def test_raise_is_conditional_and_neither_lowers_nor_overflows(site, number):
    connection = site.server.connect()
    connection.create("/a")
    for change in (
        lambda: (site.zk.delete("/a"), site.zk.create("/a")),
        lambda: site.zk.set("/a", b"new"),
        lambda: site.zk.set_acls("/a", [BOB, make_acl("world", "anyone", all=True)]),
    ):
        stale = connection.exists("/a")
        change()
        assert raise_number(connection, "/a", number, 10, stale) == BAD_VERSION
    contents = site.contents("/a")
    results = [raise_number(connection, "/a", number, target) for target in (10, 10, 9, -1, 2**31, 2**32 + 11)]
    assert results == [0, *[BAD_VERSION] * 3, *[BAD_ARGUMENTS] * 2]
    assert (numbers(site.server, "/a")[number], site.contents("/a")) == (10, contents)
    assert raise_number(connection, "/zookeeper/quota", number, 10) == BAD_ARGUMENTS


def test_raise_of_a_counter_gets_no_znode_deleted(site):
    connection = site.server.connect()
    assert connection.call(CREATE_CONTAINER, create_body("/container", b"", 4))[0] == 0
    assert raise_number(connection, "/container", COUNTER, 10) == NO_CHILDREN
    site.load(dump_with(LARGE, "/container"), "--overwrite")
    site.load(dump_with(LARGE, "/new", container=True))
    assert numbers(site.server, "/container") == numbers(site.server, "/new") == [0, LARGE, LARGE]
    connection.create("/container/child")
    assert raise_number(connection, "/container", COUNTER, 10) == 0
    connection.create("/container/ferrokeeper-load")
    assert raise_number(connection, "/container", COUNTER, 20) == NODE_EXISTS


def test_raise_passes_a_full_quota_and_shows_in_watches_audit_and_history(sandbox):
    site = Site(sandbox, settings={"audit.enable": "true", "enforceQuota": "true"})
    site.zk.create("/a", b"data")
    sandbox.run([FERROKEEPER, "cli", "--server", site.server.connect_string, "setquota", "-N", 1, "/a"])
    usage = site.contents("/zookeeper/quota/a")
    watcher = site.server.session()
    watcher.watch("/a", 0)
    assert_raises(sandbox, site.server, "/a")

    assert site.contents("/zookeeper/quota/a") == usage
    watcher.sync()
    assert [event[0] for event in watcher.take_events()] == [CHILDREN_CHANGED, CHILDREN_CHANGED, DATA_CHANGED]
    assert site.server.log().count("operation=raise\tznode=/a\tresult=success") == 3
    history = sandbox.run([FERROKEEPER, "history", site.server.config, "--below", "/a"]).stdout
    assert f"setData /a (version {LARGE}," in history and history.count("/a/ferrokeeper-load") == 2


def test_hundred_million_cost_the_same_as_ten(site):
    def transactions(value, path):
        before = site.server.zxid()
        site.load(dump_with(value, path))
        return site.server.zxid() - before

    assert transactions(10, "/a") == transactions(LARGE, "/b") < 10
    site.server.kill()
    site.server.start()
    assert numbers(site.server, "/b") == [LARGE] * 3


def test_undo_keeps_the_history_that_it_came_from(site):
    path = "/tables/" + "x" * 2000
    site.load(dump_with(0, path, laterCounter=250_000))
    moment = hex(site.zk.create("/kafka", b"precious", include_data=True)[1].czxid)
    for top in ("/tables", "/kafka"):
        site.zk.delete(top, recursive=True)
    dump = lambda top: site.tree("dump", top, "--from", site.server.config, "--zxid", moment).stdout

    withhold(site, "/", "admin")
    errors = site.load(dump("/tables"), status=FAILED)[1]
    assert "--allow-purge" in errors and "administrator's --auth" in errors and not site.zk.exists("/tables")
    site.load(dump("/tables"), "--allow-purge", "--dry-run")

    site.load(dump("/tables"), *SUPER)
    assert numbers(site.server, path)[COUNTER] == 250_000
    assert "precious" in dump("/kafka")


@pytest.mark.parametrize("method", ["raise", "steps"])
def test_sequence_gap_limits_the_counters_of_the_whole_load(site, method):
    if method == "steps":
        withhold(site, "/", "admin")
    dump = dump_with(10, "/a", "/b")
    assert "--max-sequence-gap 20" in site.load(dump, "--max-sequence-gap", 19, status=FAILED)[1]
    assert not site.zk.exists("/a")
    site.load(dump, "--max-sequence-gap", 20)
    assert numbers(site.server, "/a") == numbers(site.server, "/b") == [10] * 3


def test_counter_is_reset_on_request(site):
    """The handbook's remedy for the alarm sequence_counter."""
    site.load(dump_with(LARGE, "/a"), "--max-sequence-gap", 0, "--allow-reset", status=INCOMPLETE)
    assert numbers(site.server, "/a") == [0, LARGE, LARGE]


def test_load_that_was_killed_between_raises_is_repeated(site):
    has_stalled = threading.Event()

    class StallingRelay(Relay):
        def tap(self, chunks, is_request):
            raises = 0
            for chunk in chunks:
                raises += chunk.count(struct.pack(">i", RAISE) + text("/a"))
                if raises == 2:
                    self.hold()
                    has_stalled.set()
                yield chunk

    dump = dump_with(LARGE, "/a", acl=[f"digest:{BOB.id.id}:cdrwa"])
    address = f"127.0.0.1:{StallingRelay(site.sandbox, site.server.port).port}"
    first = site.sandbox.spawn([FERROKEEPER, "tree", "load", site.server.write("a.jsonl", dump), "--server", address])
    assert has_stalled.wait(PATIENCE)
    first.kill()
    first.wait()
    assert site.numbers("/a") == {"children": 2 * LARGE, "data": 0, "acl": 0}
    site.load(dump, *SUPER)
    assert site.numbers("/a") == {"children": 2 * LARGE, "data": LARGE, "acl": LARGE}
    assert site.contents("/a") == {"": (b"data", [BOB])}


def test_lost_connection_is_not_taken_for_a_server_without_raises(site):
    has_dropped = threading.Event()

    class DroppingRelay(Relay):
        def tap(self, chunks, is_request):
            for chunk in chunks:
                if struct.pack(">i", RAISE) + text("/") in chunk and not has_dropped.is_set():
                    has_dropped.set()
                    return
                yield chunk

    address = f"127.0.0.1:{DroppingRelay(site.sandbox, site.server.port).port}"
    site.sandbox.run([FERROKEEPER, "tree", "load", "--server", address], input=dump_with(LARGE, "/a"))
    assert has_dropped.is_set() and numbers(site.server, "/a") == [LARGE] * 3


@pytest.mark.parametrize(
    ("seamless", "extensions", "check"),
    [("false", "true", assert_raises), ("true", "false", assert_raises), ("false", "false", assert_steps)],
)
def test_follower_forwards_raises_if_its_leader_announces_an_addition(sandbox, seamless, extensions, check):
    settings = {"election.seamless": seamless, "clickhouse.extensions": extensions}
    ensemble = sandbox.ensemble(["ferrokeeper"] * 2, settings=settings)
    check(sandbox, ensemble.followers()[0], "/a")
    assert_raises(sandbox, ensemble.leader(), "/b")


@pytest.mark.java
@pytest.mark.parametrize("java", ["java", "java-3.8"])
def test_java_follower_applies_raises(sandbox, java):
    ensemble = sandbox.ensemble(["ferrokeeper", "ferrokeeper", java])
    for member in ensemble:
        check = assert_steps if member.kind == java else assert_raises
        check(sandbox, member, f"/through{member.sid}")
    load(sandbox, ensemble.leader(), dump_with(LARGE, "/", *(f"/n{n}" for n in range(100))), "--overwrite")
    trees.compare(ensemble)
    trees.compare_digests(ensemble)


@pytest.mark.java
def test_load_steps_under_a_java_leader(sandbox):
    ensemble = sandbox.ensemble(["java", "ferrokeeper", "ferrokeeper"])
    assert ensemble.leader().kind == "java"
    for member in ensemble:
        assert_steps(sandbox, member, f"/through{member.sid}")
    trees.compare(ensemble)


@pytest.mark.java
@pytest.mark.parametrize("java", ["java", "java-3.8"])
def test_java_and_a_trial_read_a_log_with_raises(sandbox, java):
    server = sandbox.server(kind="ferrokeeper")
    assert_raises(sandbox, server, "/a")
    server.kill()
    server.kind = java
    server.start()
    assert numbers(server, "/a") == [LARGE] * 3
    assert server.session().create("/a/n", flags=2)[0] == f"/a/n{LARGE:010}"
    assert server.mntr()["digest_mismatches_count"] == "0"
    digests = trial(sandbox, server.config)["counts"]["digests"]
    assert (digests["equal"], digests["different"]) == (server.zxid(), 0)
