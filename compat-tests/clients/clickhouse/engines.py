"""ClickHouse's engine, from the library chdb, in a process of its own."""

import json
import re
import subprocess
import sys
from pathlib import Path

from harness.python import packages
from harness.sandbox import Sandbox
from harness.types import Json, required

# The result of a query: a list of values for each row.
type Rows = list[list[Json]]


class QueryError(AssertionError):
    pass


class Engine:
    """A ClickHouse server without listening ports, whose ZooKeeper is at these client ports. Has the database d.

    `settings` go into the section <zookeeper> of its configuration.
    """

    def __init__(self, sandbox: Sandbox, *ports: int | str, **settings: str | int) -> None:
        directory = sandbox.directory("engine")
        self.name = directory.name
        self.log_path = sandbox.path / f"{self.name}.log"
        self.last_error: QueryError | None = None
        nodes = "".join(f"<node><host>127.0.0.1</host><port>{port}</port></node>" for port in ports)
        nodes += "".join(f"<{key}>{value}</{key}>" for key, value in settings.items())
        # Engines may all have the same UUID. With a shared sessions_path, each would end the sessions of the others.
        (directory / "config.xml").write_text(f"""<clickhouse>
<zookeeper>{nodes}<sessions_path>/clickhouse/{self.name}</sessions_path></zookeeper>
<macros><shard>s</shard><replica>{self.name}</replica></macros>
<keeper_map_path_prefix>/keeper_map</keeper_map_path_prefix>
</clickhouse>""")
        self.process = sandbox.spawn(
            [sys.executable, Path(__file__).with_name("engine_process.py"), directory],
            log=self.name,
            env={"PYTHONPATH": packages("clickhouse")},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.query("create database d engine=Atomic")
        self.query("set keeper_map_strict_mode=1")

    def query(self, sql: str) -> Rows:
        """The rows of the result. Raises QueryError."""
        print(json.dumps(sql), file=self.process.stdin, flush=True)
        line = required(self.process.stdout).readline()
        assert line, f"{self.name} exited: {self.log()[-2000:]}"
        result = json.loads(line)
        if "error" in result:
            raise QueryError(result["error"])
        return result["rows"]

    def succeeds(self, sql: str) -> bool:
        try:
            self.query(sql)
        except QueryError as error:
            self.last_error = error
            return False
        return True

    def create_table(self, name: str) -> None:
        """A KeeperMap table, whose rows are znodes."""
        self.query(
            f"create table if not exists d.{name} (k String, v UInt64) engine=KeeperMap('/{name}') primary key k"
        )

    def log(self) -> str:
        return self.log_path.read_text(errors="replace")

    def feature_flags(self) -> dict[str, str]:
        """{flag: "enabled" or "disabled"}, as the engine last read them from a server."""
        return dict(re.findall(r"Keeper feature flag (\w+): (\w+)", self.log()))
