"""What the tests of `ferrokeeper tree` share: a server with a client and the tool, and the exit codes."""

import json

from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

from harness import trees
from harness.project import FERROKEEPER
from harness.server import SUPER_DIGEST, SUPER_PASSWORD
from harness.waiting import PATIENCE
from harness.wire import CREATE, create_body

SETTINGS = {
    "DigestAuthenticationProvider.superDigest": SUPER_DIGEST,
    "extendedTypesEnabled": "true",
    "maxSessionTimeout": 600_000,
}
SUPER = ("--auth", f"digest:{SUPER_PASSWORD}")
BOB = make_digest_acl("bob", "secret", all=True)
CREATE_CONTAINER, CREATE_TTL = 19, 21
FAILED, WRONG, INCOMPLETE = 1, 2, 3


class Site:
    """A server, a super user's client, and the tool."""

    def __init__(self, sandbox, kind="ferrokeeper", settings=None, flags=()):
        self.sandbox = sandbox
        self.server = sandbox.server(SETTINGS | (settings or {}), kind, flags=flags)
        self.zk = KazooClient(self.server.connect_string, timeout=600, auth_data=[("digest", SUPER_PASSWORD)])
        self.zk.start(PATIENCE)
        sandbox.on_close(self.zk.close)
        sandbox.on_close(self.zk.stop)

    def tree(self, *arguments, status=0, input=None):
        env = {"FERROKEEPER_SERVER": self.server.connect_string}
        done = self.sandbox.run([FERROKEEPER, "tree", *arguments], check=False, input=input, env=env)
        assert done.returncode == status, done
        return done

    def load(self, dump, *arguments, status=0):
        """Returns the totals, and stderr."""
        done = self.tree("load", "--output", "json", *arguments, status=status, input=dump)
        return json.loads(done.stdout.splitlines()[-1]), done.stderr

    def back_up(self):
        self.sandbox.run([FERROKEEPER, "backup", self.server.config, self.sandbox.path / "backup"])
        return self.sandbox.path / "backup"

    def create_many(self, paths):
        connection = self.server.connect(600_000)
        replies = trees.pipelined(connection, [(CREATE, create_body(path, b"x", 0)) for path in paths])
        assert not any(error for error, _ in replies)

    def contents(self, top, below=""):
        """{path below top: (data, ACL)}, read without the tool."""
        found = {below: (self.zk.get(top + below)[0], self.zk.get_acls(top + below)[0])}
        for name in self.zk.get_children(top + below):
            found |= self.contents(top, f"{below}/{name}")
        return found

    def numbers(self, path):
        stat = self.zk.exists(path)
        return {"children": stat.cversion, "data": stat.version, "acl": stat.aversion}
