"""Kafka, Solr, HBase and ClickHouse work on one ensemble without a pause, while its members are replaced by the other kind."""

import os
import re
import sys
import threading
import time
import traceback

from client import Session
from cluster import Cluster, Failed, eventually
from engines import Engine
from products import GIVE_UP_S, ClickHouse, HBase, Kafka, KeeperMap, Solr
from relay import Relay

WORK = os.environ["WORK"]
# What they say of a request that is too long.
REFUSED = re.compile("Bad ?[Aa]rguments")
# Operations above have come with ClickHouse Keeper, or ClickHouse uses them with it alone.
MULTI = 14


class Ensemble(Cluster):
    def __init__(self):
        super().__init__(os.path.join(WORK, "ensemble"), ["java", "ferrokeeper", "ferrokeeper"])
        self.start()
        members = ",".join(f"127.0.0.1:{server.client_port}" for server in self)
        self.products = [product(members) for product in (Kafka, Solr, HBase, ClickHouse, KeeperMap)]
        # One more engine, that is sent from server to server.
        self.relay = Relay(self[1].client_port)
        self.engine = Engine(self.relay.port)
        self.engine.table("seen")
        self.rounds = 0
        self.begin()

    def begin(self):
        """They work from now on without a pause, all at the same time."""
        self.is_over = False
        self.worker = threading.Thread(target=self.work_on, daemon=True)
        self.worker.start()

    def finish(self):
        self.is_over = True
        self.worker.join()
        self.check()

    def work_on(self):
        while not self.is_over and not self.failures():
            threads = [threading.Thread(target=product.work_once, daemon=True) for product in self.products]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            self.rounds += 1

    def failures(self):
        return [product.failure for product in self.products if product.failure]

    def check(self):
        for failure in self.failures():
            raise failure

    def all_work(self):
        """Returns when each has done a piece of work that it has begun since."""
        wanted = self.rounds + 2

        def worked():
            self.check()
            return self.rounds >= wanted
        eventually("a round of work", worked, 3 * GIVE_UP_S)

    def replace(self, server, kind):
        """They work while it is away, and with the new one."""
        server.stop()
        self.all_work()
        server.replace(kind)
        server.start()
        self.wait_serving()
        self.all_work()

    def uses_extensions(self, server):
        """Whether ClickHouse is told of them by this server; what it asks for has to be the same."""
        self.relay.turn_to(server.client_port)
        key = f"{time.monotonic()}"
        eventually("the engine is connected again",
                   lambda: "rows" in self.engine.try_ask(f"insert into d.seen values ('{key}', 1)"))
        found = self.engine.ask(f"select v from d.seen where k in ('{key}', 'none')")
        is_told = "enabled" in self.engine.flags().values()
        asks = any(op > MULTI for op in list(self.relay.asked) if isinstance(op, int))
        if found != [[1]] or self.relay.broken or is_told != asks:
            raise Failed(f"{server}: {found}, told: {is_told}, asked: {self.relay.asked}, refused: {self.relay.broken}")
        return is_told

    def await_extensions(self, are_used):
        for server in self:
            eventually(f"extensions are {'on' if are_used else 'off'} at {server}",
                       lambda: self.uses_extensions(server) == are_used)

    def owners(self):
        """The sessions of Kafka's broker, of HBase's master and of Solr's node."""
        session = Session(lambda: [server.client_port for server in self.running()])
        paths = ["/brokers/ids/0", "/hbase/master", *(f"/live_nodes/{name}" for name in session.children("/live_nodes"))]
        owners = {path: session.exists(path).owner for path in paths}
        session.close()
        return owners


def they_work_with_a_java_leader(it):
    it.all_work()
    it.first_owners = it.owners()
    it.await_extensions(False)


def ferrokeeper_takes_its_place(it):
    it.replace(it.leader(), "ferrokeeper")
    it.await_extensions(True)


def what_is_too_long_is_answered(it):
    it.finish()
    for product in it.products:
        answer = product.send_too_much()
        if answer is not None and not REFUSED.search(answer):
            raise Failed(f"{product.name}: {answer[-3000:]}")
    it.begin()
    it.all_work()


def java_takes_a_place(it):
    it.replace(it[3], "java")
    it.await_extensions(False)


def java_leads_again(it):
    """ClickHouse has sessions in which it was told of the extensions, and no leader has them any more."""
    # Among equals the greatest number wins, and that is Java's; but who has more leads.
    while it.leader().kind == "ferrokeeper":
        leader = it.leader()
        leader.stop()
        it.leader()
        leader.start()
        it.wait_serving()
    it.all_work()
    it.await_extensions(False)


def solr_finds_nothing_wrong_with_the_members(it):
    solr = next(product for product in it.products if isinstance(product, Solr))
    found = solr.ask("admin/zookeeper/status")["zkStatus"]
    if found["status"] != "green" or found["ensembleSize"] != 3:
        raise Failed(f"{found}")


def nobody_has_lost_a_session(it):
    it.finish()
    if it.owners() != it.first_owners:
        raise Failed(f"{it.owners()}, at first {it.first_owners}")


def main():
    steps = [they_work_with_a_java_leader, ferrokeeper_takes_its_place, what_is_too_long_is_answered, java_takes_a_place,
             java_leads_again, solr_finds_nothing_wrong_with_the_members, nobody_has_lost_a_session]
    it = Ensemble()
    for passed, step in enumerate(steps):
        began = time.monotonic()
        try:
            step(it)
        except Exception:
            traceback.print_exc()
            for name, log in [(product.name, product.log()) for product in it.products] + [(server, server.log()) for server in it]:
                print(f"the log of {name} ends with\n{log[-3000:]}")
            print(f"FAILED {step.__name__}\n{passed} passed, 1 failed")
            sys.exit(1)
        print(f"ok     {step.__name__} ({time.monotonic() - began:.0f} s)", flush=True)
    print(f"{len(steps)} passed, 0 failed")


main()
