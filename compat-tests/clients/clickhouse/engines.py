"""ClickHouse's engine, each in a process of its own."""

import json
import os
import re
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
WORK = os.environ["WORK"]


class Engine:
    """A server of ClickHouse without its ports, that knows the servers with these client ports."""

    count = 0

    def __init__(self, *ports, library=None):
        """`library` is a directory with another release of the engine."""
        Engine.count += 1
        self.name = f"engine{Engine.count}"
        self.directory = os.path.join(WORK, self.name)
        os.makedirs(self.directory)
        with open(os.path.join(self.directory, "config.xml"), "w") as out:
            nodes = "".join(f"<node><host>127.0.0.1</host><port>{port}</port></node>" for port in ports)
            # Engines may all have the same UUID. With one path for their sessions, each would end those of the others.
            out.write(f"<clickhouse><zookeeper>{nodes}<sessions_path>/clickhouse/{self.name}</sessions_path></zookeeper>"
                      f"<macros><shard>s</shard><replica>{self.name}</replica></macros>"
                      "<keeper_map_path_prefix>/keeper_map</keeper_map_path_prefix></clickhouse>")
        self.log_path = os.path.join(self.directory, "log")
        with open(self.log_path, "w") as log:
            command = [sys.executable, os.path.join(HERE, "engine.py"), self.directory]
            env = dict(os.environ, PYTHONPATH=library) if library else None
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True, env=env)
        self.ask("create database d engine=Atomic")
        self.ask("set keeper_map_strict_mode=1")

    def try_ask(self, query):
        self.process.stdin.write(json.dumps(query) + "\n")
        self.process.stdin.flush()
        answer = self.process.stdout.readline()
        assert answer, f"the engine ended: {self.log()[-2000:]}"
        return json.loads(answer)

    def ask(self, query):
        answer = self.try_ask(query)
        assert "rows" in answer, f"{query}: {answer['error']}"
        return answer["rows"]

    def table(self, name):
        self.ask(f"create table if not exists d.{name} (k String, v UInt64) engine=KeeperMap('/{name}') primary key k")

    def log(self):
        with open(self.log_path, errors="replace") as text:
            return text.read()

    def flags(self):
        return dict(re.findall(r"Keeper feature flag (\w+): (\w+)", self.log()))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
