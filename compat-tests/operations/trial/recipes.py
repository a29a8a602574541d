"""Curator and Kazoo as products. In each job several sessions contend in the library's recipes, and watch each other."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.recipe.cache import TreeCache
from kazoo.security import CREATOR_ALL_ACL

from clients.programs.products import PIPES, Product, exchange
from ensemble.java_client import curator_classpath
from harness import java
from harness.sandbox import Sandbox
from harness.waiting import PATIENCE


class Curator(Product):
    ROUNDS = 100

    def __init__(self, sandbox: Sandbox, connect_string: str) -> None:
        super().__init__(sandbox)
        logging = java.logging_flag(self.directory, "WARN", "System.err")
        command = ["java", *java.TEST_JVM, logging, "-cp", curator_classpath()]
        self.client = self.spawn(*command, Path(__file__).with_name("CuratorRecipes.java"), connect_string, **PIPES)

    def job(self, name: str) -> None:
        response = exchange(self.client, f"/curator/{name} {self.ROUNDS}")
        assert response == "done\n", response


class Kazoo(Product):
    SESSIONS, ROUNDS = 3, 50

    def __init__(self, sandbox: Sandbox, connect_string: str) -> None:
        super().__init__(sandbox)
        self.connect_string = connect_string

    def job(self, name: str) -> None:
        with ThreadPoolExecutor(self.SESSIONS) as pool:
            list(pool.map(self.session, [f"/kazoo-{name}"] * self.SESSIONS))

    def session(self, root: str) -> None:
        login = [("digest", "kazoo:secret")]
        client = KazooClient(self.connect_string, timeout=60, auth_data=login, default_acl=CREATOR_ALL_ACL)
        client.start(PATIENCE)
        try:
            TreeCache(client, root).start()
            for _ in range(self.ROUNDS):
                self.round(client, root)
        except KazooException as error:
            raise AssertionError(repr(error)) from error
        finally:
            client.stop()
            client.close()

    @staticmethod
    def round(client: KazooClient, root: str) -> None:
        party = client.Party(f"{root}/party")
        party.join()
        with client.Lock(f"{root}/lock"):
            counter = client.Counter(f"{root}/counter")
            counter += len(list(party))
        queue = client.LockingQueue(f"{root}/queue")
        queue.put_all([b"entry"])
        if queue.get(timeout=0):
            queue.consume()
        client.get_acls(root)
        party.leave()
