"""What the tests of `ferrokeeper tree` share: a server with a client and the tool, and the exit codes."""

import json
from collections.abc import Iterable, Sequence
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.security import ACL, make_digest_acl

from harness import trees
from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.server import SUPER_DIGEST, SUPER_PASSWORD
from harness.types import Completed, JsonObject, Settings, Word
from harness.waiting import PATIENCE
from harness.wire import CREATE, create_body

SETTINGS: Settings = {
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

    def __init__(
        self, sandbox: Sandbox, kind: str = "ferrokeeper", settings: Settings | None = None, flags: Sequence[str] = ()
    ) -> None:
        self.sandbox = sandbox
        self.server = sandbox.server(SETTINGS | (settings or {}), kind, flags=flags)
        self.zk = KazooClient(self.server.connect_string, timeout=600, auth_data=[("digest", SUPER_PASSWORD)])
        self.zk.start(PATIENCE)
        sandbox.on_close(self.zk.close)
        sandbox.on_close(self.zk.stop)

    def tree(self, *arguments: Word, status: int = 0, input: str | None = None) -> Completed:
        env = {"FERROKEEPER_SERVER": self.server.connect_string}
        done = self.sandbox.run([FERROKEEPER, "tree", *arguments], check=False, input=input, env=env)
        assert done.returncode == status, done
        return done

    def load(self, dump: str, *arguments: Word, status: int = 0) -> tuple[JsonObject, str]:
        """Returns the totals, and stderr."""
        done = self.tree("load", "--output", "json", *arguments, status=status, input=dump)
        return json.loads(done.stdout.splitlines()[-1]), done.stderr

    def back_up(self) -> Path:
        self.sandbox.run([FERROKEEPER, "backup", self.server.config, self.sandbox.path / "backup"])
        return self.sandbox.path / "backup"

    def create_many(self, paths: Iterable[str]) -> None:
        connection = self.server.connect(600_000)
        replies = trees.pipelined(connection, [(CREATE, create_body(path, b"x", 0)) for path in paths])
        assert not any(error for error, _ in replies)

    def contents(self, top: str, below: str = "") -> dict[str, tuple[bytes | None, list[ACL]]]:
        """{path below top: (data, ACL)}, read without the tool."""
        found = {below: (self.zk.get(top + below)[0], self.zk.get_acls(top + below)[0])}
        for name in self.zk.get_children(top + below):
            found |= self.contents(top, f"{below}/{name}")
        return found

    def numbers(self, path: str) -> dict[str, int]:
        stat = self.zk.exists(path)
        return {"children": stat.cversion, "data": stat.version, "acl": stat.aversion}
