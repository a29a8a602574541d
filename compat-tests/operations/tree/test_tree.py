"""`ferrokeeper tree du | find | dump | load`, against servers and backups."""

import json
import struct
import subprocess
import threading
import time

import pytest
from kazoo.security import OPEN_ACL_UNSAFE, make_acl

from harness import trees
from harness.project import FERROKEEPER
from harness.relay import Relay
from harness.session import set_body
from harness.waiting import PATIENCE, eventually
from harness.wire import CREATE, DELETE, SET, create_body
from operations.tree.site import BOB, CREATE_CONTAINER, CREATE_TTL, FAILED, INCOMPLETE, SUPER, WRONG, Site
from security.calls import Caller, set_data, versioned, watched

READABLE = make_acl("world", "anyone", read=True)
SEQUENTIAL = 2


@pytest.fixture
def site(sandbox):
    return Site(sandbox)


def znodes(dump):
    return {line["path"]: line for line in map(json.loads, dump.splitlines()) if "path" in line}


def fill(zk):
    zk.create("/kafka", "tëxt\n".encode())
    zk.create("/kafka/binary", bytes(range(256)))
    zk.create("/kafka/null", None)
    zk.create("/kafka/large", b"\xff" * 1_000_000)
    zk.create("/kafka/users", b"protected", [BOB])
    zk.create("/kafka/users/alice", b"", [BOB, READABLE])
    zk.create("/kafka/users/alice/key", b"key", [BOB])


def test_deleteall_is_undone_from_a_backup_without_turning_others_back(site):
    site.back_up()
    fill(site.zk)
    before = site.contents("/kafka")
    site.zk.create("/kafka/controller", ephemeral=True)
    stat = site.zk.create("/solr", b"old", include_data=True)[1]
    eventually("the next millisecond", lambda: time.time() * 1000 > stat.mtime + 2)
    site.zk.delete("/kafka", recursive=True)
    site.zk.set("/solr", b"new")
    backup = site.back_up()

    assert "does not exist in the backup" in site.tree("dump", "/kafka", "--from", backup, status=FAILED).stderr
    dump = [FERROKEEPER, "tree", "dump", "/kafka", "--from", backup, "--time", stat.mtime]
    pipe = site.sandbox.spawn(dump, stdout=subprocess.PIPE)
    with pipe.stdout:
        load = [FERROKEEPER, "tree", "load", "--server", site.server.connect_string]
        done = site.sandbox.run(load, stdin=pipe.stdout)
    assert done.stdout.startswith("created 7 znodes")
    assert "cannot restore zxids, times" in done.stderr
    assert site.contents("/kafka") == before
    assert site.zk.get("/solr")[0] == b"new"

    by_zxid = site.tree("dump", "/solr", "--from", backup, "--zxid", hex(stat.mzxid)).stdout
    assert znodes(by_zxid)["/solr"]["data"] == "old"
    assert site.tree("find", "--from", backup, "--zxid", hex(stat.mzxid), "--ephemeral").stdout == "/kafka/controller\n"
    site.tree("dump", "--time", "15m", status=WRONG)


@pytest.mark.parametrize("source", ["server", "backup"])
def test_containers_and_ttls_keep_their_type(site, source):
    connection = site.server.connect(600_000)
    connection.create("/a")
    assert connection.call(CREATE_CONTAINER, create_body("/a/container", b"", 4))[0] == 0
    assert connection.call(CREATE_TTL, create_body("/a/ttl", b"", 5) + struct.pack(">q", 3_600_000))[0] == 0
    connection.create("/a/ttl/child")
    options = ("--from", site.back_up()) if source == "backup" else ()
    assert site.tree("find", "/a", "--ephemeral", *options).stdout == ""
    site.load(site.tree("dump", "/a", *options).stdout, "--to", "/b")
    copy = znodes(site.tree("dump", "/b", "--from", site.back_up()).stdout)
    assert list(copy) == ["/b", "/b/container", "/b/ttl", "/b/ttl/child"]
    assert (copy["/b/container"]["container"], copy["/b/ttl"]["ttlMs"]) == (True, 3_600_000)


@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_subtree_is_copied_with_data_and_acls(sandbox, kind):
    site = Site(sandbox, kind)
    fill(site.zk)
    dump = site.tree("dump", "/kafka", *SUPER).stdout
    assert site.load(dump, "--to", "/new/parent/copy")[0]["created"] == 9
    assert site.contents("/new/parent/copy") == site.contents("/kafka")
    assert site.zk.get_acls("/new/parent")[0] == OPEN_ACL_UNSAFE
    totals, _ = site.load(dump, "--to", "/new/parent/copy", *SUPER)
    assert (totals["created"], totals["kept"], totals["differing"]) == (0, 7, 0)


@pytest.mark.extended
def test_wide_and_narrow_trees_are_walked_in_order_and_fit_a_small_maxbuffer(sandbox):
    site = Site(sandbox, settings={"jute.maxbuffer": 8192})
    paths = ["/t", "/t/wide", *(f"/t/wide/{number}" for number in range(1500)), "/t/wide-narrow"]
    paths += [f"/t/wide-narrow/{number}{below}" for number in range(300) for below in ("", "/p", "/p/state")]
    site.create_many(paths)
    dump = site.tree("dump", "/t").stdout
    assert list(znodes(dump)) == sorted(paths, key=lambda path: path.split("/"))
    assert site.tree("dump", "/t", "--from", site.back_up()).stdout.splitlines()[1:] == dump.splitlines()[1:]
    site.load(dump, "--to", "/u")
    assert site.tree("find", "/u").stdout.split() == [f"/u{path[2:]}" for path in znodes(dump)]

    too_large = dump.replace('"data":"x"', f'"data":"{"x" * 9000}"', 1)
    assert "jute.maxbuffer" in site.load(too_large, "--to", "/v", status=FAILED)[1]


def test_find_lists_what_a_stranger_can_read_or_change(site):
    acls = {
        "/private": [BOB],
        "/private/child": OPEN_ACL_UNSAFE,
        "/private/readable": [BOB, READABLE],
        "/private/any-address": [make_acl("ip", "0.0.0.0/0", write=True)],
        "/private/one-network": [make_acl("ip", "10.0.0.0/8", all=True)],
    }
    for path, acl in acls.items():
        site.zk.create(path, acl=acl)
    stranger = Caller(site.server.port)
    readable = {path for path in acls if stranger.error("getData", watched(path)) == 0}
    writable = {path for path in acls if stranger.error("setData", set_data(path)) == 0}
    assert (len(readable), len(writable)) == (2, 2)

    for source in (SUPER, ("--from", site.back_up())):
        for option, expected in [("--open", readable | writable), ("--open=r", readable), ("--open=cdwa", writable)]:
            assert set(site.tree("find", option, "/private", *source).stdout.split()) == expected
    site.tree("find", "--open", "/private", status=INCOMPLETE)
    site.tree("find", "--open=", status=WRONG)


def test_du_and_find_show_what_fills_the_tree(site):
    site.create_many(["/many", *(f"/many/n{number}" for number in range(30))])
    site.zk.create("/big/value", b"x" * 5000, makepath=True)
    site.zk.create("/big/lock", ephemeral=True)

    def du(*arguments):
        return json.loads(site.tree("du", "--output", "json", *arguments).stdout)["subtrees"]

    size = 5000 + len("/big/big/value/big/lock")
    assert du()[1] == {"path": "/big", "bytes": size, "data_bytes": 5000, "znodes": 3, "ephemerals": 1}
    assert [row["path"] for row in du("--sort", "znodes", "--limit", "2")] == ["/", "/many"]
    assert [row["path"] for row in du("--max-depth", "2", "--limit", "3")] == ["/", "/big", "/big/value"]
    assert du("/big", "--from", site.back_up()) == du("/big")
    assert site.tree("du").stdout.splitlines()[2].split()[-3:] == ["3", "1", "/big"]

    def find(*arguments):
        return site.tree("find", *arguments).stdout.split()

    assert find("--min-size", "4k") == ["/big/value"]
    heading, row = map(str.split, site.tree("find", "/big/value/", "--long").stdout.splitlines())
    assert (heading[:2], row[:3], row[-1]) == (["DATA", "CHILDREN"], ["4.9", "KiB", "0"], "/big/value")
    assert find("--min-children", "30") == ["/many"]
    assert find("--name", "n?9") == ["/many/n19", "/many/n29"]
    assert find("--owner", hex(site.zk.client_id[0] % 2**64)) == ["/big/lock"]
    assert find("--max-depth", "1", "--newer", "1d") == ["/big", "/many"]
    assert find("/big", "--older", "1d") == []
    assert json.loads(site.tree("find", "/big/value", "--output", "json").stdout)["stat"]["dataLength"] == 5000
    assert "/none does not exist" in site.tree("du", "/none", status=FAILED).stderr


def test_what_acls_hide_is_reported(site):
    fill(site.zk)
    for command in ("du", "find", "dump"):
        done = site.tree(command, "/kafka", status=INCOMPLETE)
        assert "no permission to read /kafka/users" in done.stderr
        assert "alice" not in done.stdout
    assert "the dump lacks /kafka/users" in site.load(done.stdout, "--to", "/copy", status=INCOMPLETE)[1]

    site.zk.create("/masked", b"", [BOB, READABLE])
    masked = site.tree("dump", "/masked", status=INCOMPLETE).stdout
    assert "--no-acls" in site.load(masked, "--to", "/open", status=FAILED)[1]
    site.load(masked, "--to", "/open", "--no-acls")
    assert site.zk.get_acls("/open")[0] == OPEN_ACL_UNSAFE


def test_existing_znodes_change_only_with_overwrite(site):
    for path in ("/a", "/a/changed", "/a/deleted"):
        site.zk.create(path, b"old")
    before, dump = site.contents("/a"), site.tree("dump").stdout
    site.zk.set("/a/changed", b"new")
    site.zk.set_acls("/a/changed", [BOB, *OPEN_ACL_UNSAFE])
    site.zk.delete("/a/deleted")
    changed = site.contents("/a")

    planned = site.tree("load", "--dry-run", "--overwrite", input=dump).stdout.splitlines()
    assert planned[:-1] == ["overwrite /a/changed", "create /a/deleted"]
    assert site.contents("/a") == changed
    assert site.load(dump)[0]["differing"] == 1
    assert site.contents("/a") == before | changed
    assert site.load(dump, "--overwrite")[0]["overwritten"] == 1
    assert site.contents("/a") == before


def test_whole_tree_is_loaded_below_another_path(site):
    site.zk.create("/a", b"data")
    dump = site.tree("dump", "/").stdout
    assert znodes(dump)["/zookeeper/config"]["stat"]["aversion"] == -1
    site.load(dump, "--to", "/copy")
    assert site.contents("/copy/a") == site.contents("/a")


def test_truncated_dump_changes_nothing(site):
    site.create_many(["/a", *(f"/a/{number}" for number in range(400))])
    lines = site.tree("dump", "/a").stdout.splitlines(keepends=True)
    assert "truncated" in site.load("".join(lines[:-50]), "--to", "/b", status=FAILED)[1]
    assert not site.zk.exists("/b")


def failing_at_the_end(dump):
    """The dump, with an ACL in its last znode that only the server finds invalid."""
    return "unknown:scheme".join(dump.rsplit("world:anyone", 1))


def test_next_load_finishes_one_that_failed(site):
    site.create_many(["/a", *(f"/a/{number}" for number in range(400))])
    site.zk.set_acls("/a", [BOB])
    dump = site.tree("dump", "/a", *SUPER).stdout
    options = ("--to", "/b", "--auth", "digest:operator:password")
    totals, errors = site.load(failing_at_the_end(dump), *options, status=FAILED)
    assert "ACL's scheme" in errors
    assert 0 < totals["created"] < 401
    assert {entry.id.scheme for entry in site.zk.get_acls("/b")[0]} == {"digest"}

    site.load(dump, *options)
    acl, stat = site.zk.get_acls("/b")
    assert (acl, stat.numChildren) == ([BOB], 400)


def test_next_load_needs_an_option_to_pass_counters_that_it_cannot_read(site):
    site.zk.create("/a", acl=[BOB])
    site.zk.create("/a/-finished", acl=[BOB])
    use(site.zk, "/a/-finished", 3)
    for number in range(300):
        site.zk.create(f"/a/{number}")
    dump = site.tree("dump", "/a", *SUPER).stdout
    options = ("--to", "/b", "--auth", "digest:operator:password")
    advice = site.load(failing_at_the_end(dump), *options, status=FAILED)[1]
    assert "sequence counter of /b/-finished" in site.load(dump, *options, status=FAILED)[1]
    site.load(dump, *options, "--allow-reset", status=INCOMPLETE)
    assert site.contents("/b") == site.contents("/a")
    assert site.numbers("/b/-finished") == site.numbers("/a/-finished")
    assert "--allow-reset" in advice


def test_overwrite_never_puts_protected_data_under_the_old_acl(site):
    site.create_many(["/a", *(f"/a/{number}" for number in range(400))])
    site.zk.set("/a", b"secret")
    site.zk.set_acls("/a", [BOB])
    dump = site.tree("dump", "/a", *SUPER).stdout
    site.zk.create("/b", b"public")
    options = ("--to", "/b", "--overwrite", "--auth", "digest:operator:password")
    _, errors = site.load(failing_at_the_end(dump), *options, status=FAILED)
    assert "do not have their final ACL" in errors
    assert site.zk.get("/b")[0] == b"secret"
    assert {entry.id.scheme for entry in site.zk.get_acls("/b")[0]} == {"digest"}
    log = site.sandbox.run([FERROKEEPER, "history", site.server.config, "--path", "/b", "--output", "json"]).stdout
    assert [json.loads(line)["op"] for line in log.splitlines()][1:3] == ["setAcl", "setData"]

    site.load(dump, *options)
    assert site.zk.get_acls("/b")[0] == [BOB]


@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_data_versions_are_restored_or_named_before_the_first_write(sandbox, kind):
    site = Site(sandbox, kind, flags=["-Djute.maxbuffer=65536"])
    dumped = {"": 1, "/bob": 3, "/bound": 1000, "/busy": 1001, "/large": 500, "/new": 0}
    connection = site.server.connect(600_000)
    for name, version in dumped.items():
        connection.create(f"/a{name}")
        values = [b"%d" % number for number in range(version)]
        if name == "/large":
            values[-1] = bytes(60_000)
        trees.pipelined(connection, [(SET, set_body(f"/a{name}", value, -1)) for value in values])
    site.zk.set_acls("/a/bob", [BOB])
    dump = site.tree("dump", "/a", *SUPER).stdout
    versions = lambda: {name: site.zk.exists(f"/b{name}").version for name in dumped}
    # Only an administrator may raise a version in one step.
    site.zk.set_acls("/", [make_acl("world", "anyone", read=True, create=True)])

    for options in ([], ["--dry-run"]):
        _, errors = site.load(dump, "--to", "/b", *options, status=FAILED)
        assert "data version of /b/busy" in errors and "--max-version 1001" in errors and "2505 steps" in errors
        assert not site.zk.exists("/b")

    totals, _ = site.load(dump, "--to", "/b", "--allow-reset")
    assert versions() == dumped | {"/busy": 0}
    assert totals["reset_versions"] == 1

    site.load(dump, "--to", "/b", "--max-version", 1001)
    assert versions() == dumped
    assert site.contents("/b") == site.contents("/a")


def use(zk, path, times):
    """Advances the znode's counter and both versions, and leaves no other trace."""
    for _ in range(times):
        zk.delete(zk.create(f"{path}/block-", ephemeral=True, sequence=True))
        zk.set(path, zk.get(path)[0])
        zk.set_acls(path, zk.get_acls(path)[0])


@pytest.mark.parametrize("acl", [OPEN_ACL_UNSAFE, [BOB]], ids=["open", "protected"])
def test_znode_without_children_gets_its_counter_and_versions_back(site, acl):
    site.zk.create("/a", b"data", acl)
    use(site.zk, "/a", 8)
    site.load(site.tree("dump", "/a", *SUPER).stdout, "--to", "/b")
    assert (site.numbers("/b"), site.contents("/b")) == (site.numbers("/a"), site.contents("/a"))
    assert site.zk.create("/b/block-", sequence=True) == "/b/block-0000000008"


@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_acl_that_keeps_numbers_behind_is_found_before_the_first_write(sandbox, kind):
    site = Site(sandbox, kind)
    for top in ("/a", "/b"):
        site.zk.create(top)
        site.zk.create(f"{top}/used", b"data", [BOB, READABLE])
    site.zk.create("/a/new")
    use(site.zk, "/a/used", 3)
    dump = site.tree("dump", "/a", *SUPER).stdout
    before = site.zk.get("/b/used")

    _, errors = site.load(dump, "--to", "/b", status=FAILED)
    assert "1 sequence counter and 2 versions" in errors and "add --auth" in errors
    site.load(dump, "--to", "/b", "--auth", "digest:bob:secret", "--dry-run")
    assert (site.zk.get_children("/b"), site.zk.get("/b/used")) == (["used"], before)
    site.load(dump, "--to", "/b", "--auth", "digest:bob:secret")
    assert (site.numbers("/b/used"), site.contents("/b")) == (site.numbers("/a/used"), site.contents("/a"))


def test_versions_of_a_znode_that_differs_advance_only_with_overwrite(site):
    site.zk.create("/a", b"dumped")
    site.zk.create("/b", b"other")
    use(site.zk, "/a", 3)
    dump = site.tree("dump", "/a").stdout
    site.load(dump, "--to", "/b")
    assert site.numbers("/b") == site.numbers("/a") | {"data": 0, "acl": 0}
    site.load(dump, "--to", "/b", "--overwrite")
    assert site.numbers("/b") == site.numbers("/a")


@pytest.mark.parametrize("source", ["files", "backup"])
def test_undo_to_an_earlier_moment_repeats_no_sequence_number(site, source):
    site.back_up()
    for path in ("/a", "/a/single", "/a/multi", "/a/idle"):
        site.zk.create(path)
        use(site.zk, path, 2)
    moment = hex(site.server.zxid())
    use(site.zk, "/a/single", 3)
    with site.zk.transaction() as multi:
        multi.create("/a/multi/n", sequence=True)
        multi.create("/a/multi/n", sequence=True)
        multi.create("/a/idle/offset-0000000099")
    site.zk.delete("/a", recursive=True)
    assert site.zk.create("/a/single/n", sequence=True, makepath=True) == "/a/single/n0000000000"

    origin = site.back_up() if source == "backup" else site.server.config
    dump = site.tree("dump", "/a", "--from", origin, "--zxid", moment)
    site.load(dump.stdout, "--to", "/b")
    created = [site.zk.create(f"/b/{name}/n", sequence=True) for name in ("single", "multi", "idle")]
    assert created == ["/b/single/n0000000005", "/b/multi/n0000000004", "/b/idle/n0000000002"]
    assert "/a/single got sequential children" in dump.stderr and "/a/idle" not in dump.stderr


def dump_of_a_queue(site, consumed):
    """The queue is Bob's, and has one entry left, and a child whose name only looks sequential."""
    connection = site.server.connect(600_000)
    connection.create("/queue")
    trees.pipelined(connection, [(CREATE, create_body("/queue/item-", b"", SEQUENTIAL))] * consumed)
    trees.pipelined(connection, [(DELETE, versioned(f"/queue/item-{number:010}")) for number in range(consumed)])
    site.zk.create("/queue/item-", sequence=True)
    site.zk.create("/queue/phone-0123456789")
    site.zk.set_acls("/queue", [BOB])
    return site.tree("dump", "/queue", *SUPER).stdout


@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_new_sequential_children_sort_after_the_loaded_ones(sandbox, kind):
    site = Site(sandbox, kind, {"jute.maxbuffer": 32768})
    dump = dump_of_a_queue(site, consumed=1000)
    site.load(dump, "--to", "/copy")
    site.load(dump, "--to", "/copy", *SUPER)
    assert site.contents("/copy") == site.contents("/queue")
    assert site.zk.create("/copy/item-", sequence=True) == "/copy/item-0000001002"


def test_counter_that_stays_behind_is_reported_and_the_next_load_advances_it(site):
    dump = dump_of_a_queue(site, consumed=10)
    _, errors = site.load(dump, "--to", "/copy", "--max-sequence-gap", 9, status=FAILED)
    assert "--max-sequence-gap 10" in errors
    assert not site.zk.exists("/copy")
    totals, errors = site.load(dump, "--to", "/copy", "--max-sequence-gap", 9, "--allow-reset", status=INCOMPLETE)
    assert totals["stale_sequence_counters"] == 1
    assert "sequence counter of /copy" in errors
    assert "add --auth" in site.load(dump, "--to", "/copy", status=FAILED)[1]
    before = site.zk.exists("/copy")
    site.load(dump, "--to", "/copy", "--dry-run", *SUPER)
    assert site.zk.exists("/copy") == before
    site.load(dump, "--to", "/copy", "--max-sequence-gap", 10, *SUPER)
    assert site.zk.create("/copy/item-", sequence=True) == "/copy/item-0000000012"


def test_load_continues_after_a_restart_of_the_server(site):
    site.create_many(["/a", *(f"/a/{number}" for number in range(400))])
    site.zk.set_acls("/a", [BOB, READABLE])
    dump = site.tree("dump", "/a", *SUPER).stdout
    has_stalled = threading.Event()

    class StallingRelay(Relay):
        """Holds back the request with the last znode, once."""

        def tap(self, chunks, is_request):
            for chunk in chunks:
                if b"/b/99" in chunk and not has_stalled.is_set():
                    self.hold()
                    has_stalled.set()
                yield chunk

    relay = StallingRelay(site.sandbox, site.server.port)
    file = site.server.write("a.jsonl", dump)
    load = site.sandbox.spawn([FERROKEEPER, "tree", "load", file, "--to", "/b", "--server", f"127.0.0.1:{relay.port}"])
    assert has_stalled.wait(PATIENCE)
    assert 0 < site.zk.exists("/b").numChildren < 400
    site.server.kill()
    site.server.start()
    assert load.wait() == 0
    eventually("the client's reconnection", lambda: site.zk.connected)
    acl, stat = site.zk.retry(site.zk.get_acls, "/b")
    assert (acl, stat.numChildren) == ([BOB, READABLE], 400)


def test_load_works_in_a_chroot_and_without_the_digest_scheme(sandbox):
    server = sandbox.server({"DigestAuthenticationProvider.enabled": "false"}, "ferrokeeper")
    connection = server.connect(600_000)
    for path in ("/a", "/a/zookeeper", "/b"):
        connection.create(path, b"data")
    dump = sandbox.run([FERROKEEPER, "tree", "dump", "--server", f"{server.connect_string}/a"]).stdout
    assert list(znodes(dump)) == ["/", "/zookeeper"]
    sandbox.run([FERROKEEPER, "tree", "load", "--server", f"{server.connect_string}/b"], input=dump)
    assert connection.exists("/b/zookeeper")
