"""Tables of ClickHouse whose rows are nodes of the server (KeeperMap), from several engines at a time."""

import os
import re
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
import traceback

from engines import Engine
from ports import free_ports
from relay import Relay
from wire import CREATE, SET, Connection, Lost, blob, create_body, text

WORK = os.environ["WORK"]
OLDER_ENGINE = os.environ["OLDER_ENGINE"]
SYNC, MULTI, MULTI_READ = 9, 14, 22
CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE, LIST_RECURSIVE = 502, 503, 507
EPHEMERAL_SEQUENTIAL = 3
GIVE_UP_S = 120


class Server:
    def __init__(self, name, *lines, port=None):
        self.directory = os.path.join(WORK, name)
        os.makedirs(os.path.join(self.directory, "data"), exist_ok=True)
        self.port = port or free_ports(1)[0]
        self.config = os.path.join(self.directory, "zoo.cfg")
        settings = [f"dataDir={self.directory}/data", f"clientPort={self.port}", "clientPortAddress=127.0.0.1",
                    "admin.enableServer=false", *lines]
        with open(self.config, "w") as out:
            out.write("\n".join(settings) + "\n")
        self.start()

    def start(self):
        with open(os.path.join(self.directory, "server.log"), "a") as log:
            self.process = subprocess.Popen([os.environ["FERROKEEPER"], "server", self.config], stdout=log, stderr=log)
        with open(os.path.join(self.directory, "server.pid"), "w") as out:
            out.write(str(self.process.pid))

    def mode(self):
        """leader, follower or standalone; None while it does not serve."""
        try:
            with socket.create_connection(("127.0.0.1", self.port)) as connection:
                connection.sendall(b"srvr")
                mode = re.search(r"Mode: (\w+)", connection.makefile().read())
                return mode and mode[1]
        except OSError:
            return None

    def await_serving(self):
        eventually(lambda: self.mode() is not None, True)

    def sync(self):
        """Returns when this member has what was written through others."""
        self.await_serving()
        connection = Connection(self.port, 40_000)
        assert connection.call(SYNC, text("/"))[0] == 0
        connection.close()

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def __enter__(self):
        self.await_serving()
        return self

    def __exit__(self, *_):
        self.kill()


def check(engine, query, expected):
    rows = engine.ask(query)
    assert rows == expected, f"{query}: {rows}, expected {expected}"


def eventually(look, expected):
    end = time.monotonic() + GIVE_UP_S
    while (seen := look()) != expected:
        assert time.monotonic() < end, f"{seen}, expected {expected}"
        time.sleep(0.05)


def ensemble(name, *settings):
    """Three members, once they serve: the leader first."""
    ports = free_ports(9)
    lines = [f"server.{id}=127.0.0.1:{ports[id]}:{ports[id + 3]}" for id in range(3)]
    members = []
    for id in range(3):
        directory = os.path.join(WORK, f"{name}{id}", "data")
        os.makedirs(directory)
        with open(os.path.join(directory, "myid"), "w") as myid:
            myid.write(str(id))
        members.append(Server(f"{name}{id}", "initLimit=10", "syncLimit=5", *lines, *settings, port=ports[id + 6]))
    end = time.monotonic() + GIVE_UP_S
    while None in (modes := [member.mode() for member in members]) or "leader" not in modes:
        assert time.monotonic() < end, modes
        time.sleep(0.1)
    return sorted(members, key=lambda member: member.mode() != "leader")


def test_a_table_lives_and_the_engine_uses_what_it_was_told():
    with Server("life") as server:
        relay = Relay(server.port)
        with Engine(relay.port) as engine:
            engine.table("t")
            flags = engine.flags()
            enabled = {name for name, is_on in flags.items() if is_on == "enabled"}
            assert {"FILTERED_LIST", "MULTI_READ", "CREATE_IF_NOT_EXISTS", "LIST_WITH_STAT_AND_DATA", "CHECK_STAT"} <= enabled, flags
            assert "CREATE_CONTAINER" in enabled and flags["CREATE_TTL"] == "disabled", flags
            engine.ask("insert into d.t values ('a', 1), ('b', 2), ('c', 3)")
            check(engine, "select * from d.t where k in ('a', 'b', 'none') order by k", [["a", 1], ["b", 2]])
            engine.ask("alter table d.t update v = v + 10 where k != 'a'")
            engine.ask("delete from d.t where k = 'b'")
            check(engine, "select * from d.t order by k", [["a", 1], ["c", 13]])
            error = engine.try_ask("insert into d.t values ('a', 5)")["error"]
            assert "exist" in error, error
            assert [engine.ask("select generateSerialID('s')") for _ in range(2)] == [[[0]], [[1]]]
            engine.ask("truncate table d.t")
            check(engine, "select count() from d.t", [[0]])
            engine.ask("drop table d.t sync")
        assert relay.asked[MULTI_READ] and relay.asked[MULTI, CREATE_IF_NOT_EXISTS], relay.asked
        assert not relay.broken, relay.broken


def test_a_table_has_more_rows_than_a_block():
    """The engine reads a block of 65,409 rows with one multiRead, which is longer than jute.maxbuffer."""
    for name, library in (("large", None), ("large-older", OLDER_ENGINE)):
        with Server(name) as server, Engine(server.port, library=library) as engine:
            engine.table("t")
            for first in range(0, 70_000, 5000):
                engine.ask(f"insert into d.t select toString(number + {first}), 1 from numbers(5000)")
            engine.ask("alter table d.t update v = 2 where k like '1234%'")
            check(engine, "select sum(v) from d.t", [[70_011]])


def test_engines_write_the_same_table_at_the_same_time():
    with Server("shared") as server, Engine(server.port) as one, Engine(server.port) as other:
        engines = (one, other)
        one.table("t")
        other.table("t")
        one.ask("insert into d.t values ('n', 0)")
        added = []

        def add(engine):
            """In strict mode an update of a row that changed meanwhile is refused."""
            for _ in range(50):
                added.append("rows" in engine.try_ask("alter table d.t update v = v + 1 where k = 'n'"))

        writers = [threading.Thread(target=add, args=(engine,)) for engine in engines]
        [writer.start() for writer in writers]
        [writer.join() for writer in writers]
        assert len(added) == 100 and any(added)
        for engine in engines:
            check(engine, "select v from d.t", [[sum(added)]])
        one.ask("drop table d.t sync")
        check(other, "select count() from d.t", [[1]])
        other.ask("drop table d.t sync")


def test_a_server_that_is_killed_keeps_what_it_acknowledged():
    with Server("killed") as server, Engine(server.port) as engine:
        engine.table("t")
        kept = []
        for round in range(5):
            for n in range(20):
                if n == 10:
                    server.kill()
                    server.start()
                key = f"{round}-{n}"
                end = time.monotonic() + GIVE_UP_S
                while "rows" not in (answer := engine.try_ask(f"insert into d.t values ('{key}', {n})")):
                    # The answer to one that was written may be lost.
                    if "exist" in answer["error"]:
                        break
                    assert time.monotonic() < end, answer["error"]
                kept.append(key)
        assert [row[0] for row in engine.ask("select k from d.t order by k")] == sorted(kept)


def test_an_ensemble_tells_of_them_and_loses_its_leader():
    leader, *followers = ensemble("member")
    with leader, followers[0], followers[1], Engine(followers[0].port) as one, Engine(followers[1].port) as other:
        for engine in (one, other):
            engine.table("t")
            assert engine.flags()["REMOVE_RECURSIVE"] == "enabled", engine.flags()
        one.ask("insert into d.t values ('a', 1), ('b', 2)")
        followers[1].sync()
        check(other, "select count() from d.t where k in ('a', 'b', 'c')", [[2]])
        leader.kill()
        end = time.monotonic() + GIVE_UP_S
        while "rows" not in (answer := other.try_ask("alter table d.t update v = v + 1 where k = 'a'")):
            assert time.monotonic() < end, answer["error"]
        other.ask("delete from d.t where k = 'b'")
        followers[0].sync()
        check(one, "select k from d.t", [["a"]])


def test_nodes_with_a_ttl_are_offered_while_all_members_have_them():
    def flags(member):
        try:
            connection = Connection(member.port, 40_000)
            node = connection.read("/keeper/feature_flags")
            connection.close()
            return node and node[0].hex()
        except Lost:
            return None

    members = ensemble("ttl", "extendedTypesEnabled=true")
    with members[0], members[1], members[2] as changed:
        for is_enabled, expected in (("false", "fff6"), ("true", "fffe")):
            changed.kill()
            with open(changed.config, "a") as out:
                out.write(f"extendedTypesEnabled={is_enabled}\n")
            changed.start()
            eventually(lambda: [flags(member) for member in members], [expected] * 3)
        with Engine(changed.port) as engine:
            engine.table("t")
            assert engine.flags()["CREATE_TTL"] == "enabled", engine.flags()


def test_replicated_tables_make_their_nodes_and_remove_them():
    """They stay read-only: the library has no port for other replicas."""
    with Server("replicated") as server:
        relay = Relay(server.port)
        with Engine(relay.port) as one, Engine(relay.port) as other:
            for engine, replica in ((one, "one"), (other, "other")):
                engine.ask(f"create table d.r (n UInt64) engine=ReplicatedMergeTree('/tables/r', '{replica}') order by n")
            for engine in (one, other):
                engine.ask("drop table d.r sync")
        assert relay.asked[REMOVE_RECURSIVE], relay.asked
        assert not relay.broken, relay.broken
        listed = subprocess.run([os.environ["FERROKEEPER"], "cli", "-server", f"127.0.0.1:{server.port}", "--quiet", "ls", "/tables"],
                                capture_output=True, text=True, check=True)
        assert listed.stdout.strip() == "[]", listed


def share_a_view(server, *engines):
    """Makes the engines replicas of the database r. Each refresh of its view v adds a row with the engine's name to d.t.

    The library can neither bring a new replica up to date nor begin DDL in a replicated database, but it executes the database's
    log. So this function marks the empty replicas as up to date, and writes the entry that another replica would write."""
    for engine in engines:
        engine.table("t")
        engine.ask("create database r engine=Replicated('/r', 's', '{replica}')")
    connection = Connection(server.port, 40_000)
    for engine in engines:
        error, _ = connection.call(SET, text(f"/r/replicas/s|{engine.name}/log_ptr") + blob(b"1") + struct.pack(">i", -1))
        assert not error, error
    query = ("create materialized view v uuid '11111111-1111-4111-8111-111111111111' refresh after 1 year append to d.t "
             "(k String, v UInt64) as select concat(getMacro('replica'), ' ', toString(generateUUIDv4())) as k, 1 as v")
    entry = "/r/log/query-" + connection.create("/r/counter/cnt-", flags=EPHEMERAL_SEQUENTIAL)[-10:]
    nodes = {entry: f"version: 1\nquery: {query}\nhosts: []\ninitiator: test\n"}
    nodes |= {f"{entry}/{name}": "" for name in ("active", "finished", "synced", "committed")}
    creates = [struct.pack(">ibi", CREATE, 0, -1) + create_body(path, data.encode(), 0) for path, data in nodes.items()]
    connection.call(MULTI, b"".join(creates) + struct.pack(">ibi", -1, 1, -1))
    assert query in connection.read(entry)[0].decode()
    connection.close()


def test_two_engines_refresh_one_view():
    with Server("view") as server:
        relay = Relay(server.port)
        with Engine(relay.port, library=OLDER_ENGINE) as one, Engine(relay.port, library=OLDER_ENGINE) as other:
            def last_refresh(engine):
                return engine.ask("select status, last_refresh_replica, exception from system.view_refreshes")

            def refreshes():
                return [key.split()[0] for key, in other.ask("select k from d.t")]

            share_a_view(server, one, other)
            # The first refresh is due on both, and only one does it.
            eventually(lambda: len(refreshes()), 1)
            done = refreshes()
            for engine in (one, other):
                eventually(lambda: last_refresh(engine), [["Scheduled", done[0], ""]])
            for refreshing in (other, one, other):
                refreshing.ask("system refresh view r.v")
                done.append(refreshing.name)
                eventually(lambda: sorted(refreshes()), sorted(done))
                for engine in (one, other):
                    eventually(lambda: last_refresh(engine), [["Scheduled", refreshing.name, ""]])
            assert sorted(refreshes()) == sorted(done)
        assert relay.asked[MULTI_READ] and relay.asked[MULTI, CREATE_IF_NOT_EXISTS], relay.asked
        assert not relay.broken, relay.broken


def test_without_the_extensions_the_view_is_refused():
    with Server("no-view", "clickhouse.extensions=false") as server, Engine(server.port, library=OLDER_ENGINE) as engine:
        share_a_view(server, engine)
        eventually(lambda: "Keeper server doesn't support multi-reads" in engine.log(), True)
        check(engine, "select count() from d.t", [[0]])


def test_without_the_extensions_it_is_a_plain_zookeeper():
    with Server("plain", "clickhouse.extensions=false") as server:
        relay = Relay(server.port)
        with Engine(relay.port) as engine:
            engine.table("t")
            assert "enabled" not in engine.flags().values(), engine.flags()
            engine.ask("insert into d.t values ('a', 1), ('b', 2)")
            check(engine, "select count() from d.t", [[2]])
            engine.ask("drop table d.t sync")
        assert max(op for op in relay.asked if isinstance(op, int)) < MULTI_READ, relay.asked
        assert not relay.broken, relay.broken


def test_our_client_takes_a_tree_in_one_request_where_it_can():
    for is_on, requests in (("true", 1), ("false", 0)):
        with Server(f"client-{is_on}", f"clickhouse.extensions={is_on}") as server:
            relay = Relay(server.port)
            commands = "create /a\ncreate /a/b\ncreate /a/b/c\nls -R /a\ndeleteall /a\nls /\n"
            out = subprocess.check_output([os.environ["FERROKEEPER"], "cli", "-server", f"127.0.0.1:{relay.port}", "--quiet"],
                                          input=commands, stderr=subprocess.STDOUT, text=True)
            assert out.splitlines()[-4:] == ["/a", "/a/b", "/a/b/c", "[zookeeper]"], out
            assert relay.asked[LIST_RECURSIVE] == relay.asked[REMOVE_RECURSIVE] == requests, relay.asked
            assert bool(relay.asked[MULTI]) != bool(requests), relay.asked


def main(chosen):
    tests = {name.removeprefix("test_"): test for name, test in globals().items() if name.startswith("test_")}
    passed = failed = 0
    for name, test in tests.items():
        if chosen and name not in chosen:
            continue
        try:
            test()
            passed += 1
            print(f"ok     {name}", flush=True)
        except Exception:
            failed += 1
            traceback.print_exc()
            print(f"FAILED {name}", flush=True)
    print(f"{passed} passed, {failed} failed")
    return 0 if passed and not failed else 1


sys.exit(main(sys.argv[1:]))
