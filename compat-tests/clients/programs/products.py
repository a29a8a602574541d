"""Kafka, Solr, HBase and ClickHouse as processes. Each has a job that needs ZooKeeper, and that can be repeated.

KAFKA_VERSION, SOLR_VERSION and HBASE_VERSION select other releases.
"""

import io
import json
import os
import subprocess
import urllib.error
import urllib.parse
import urllib.request
import zipfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, cast

from clients.clickhouse.engines import Engine
from clients.clickhouse.servers import ClickHouseServer
from harness import jaas
from harness.java import TEST_JVM, maven_classpath
from harness.ports import free_port, free_ports
from harness.sandbox import Sandbox, kill_group
from harness.types import Json, Process, Word, required
from harness.waiting import eventually

# Kafka 4 no longer uses ZooKeeper.
KAFKA_VERSION = os.environ.get("KAFKA_VERSION", "3.9.2")
SOLR_VERSION = os.environ.get("SOLR_VERSION", "10.1.0")
# Maven could not resolve HBase 3.0.0 or 3.0.1: hbase-protocol-shaded was missing.
HBASE_VERSION = os.environ.get("HBASE_VERSION", "2.6.7")

HERE = Path(__file__).parent
JOB_PATIENCE = 300
OVERSIZED = 2 << 20  # twice jute.maxbuffer
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}


def http(url: str, body: bytes | None = None) -> str:
    """The body of the response. Raises AssertionError with an error response, and OSError without a response."""
    request = urllib.request.Request(url, data=body, headers={"Content-Type": "application/octet-stream"})
    try:
        with urllib.request.urlopen(request, timeout=JOB_PATIENCE) as response:
            return response.read().decode()
    except urllib.error.HTTPError as error:
        raise AssertionError(f"{url}: {error.code} {error.read().decode(errors='replace')}") from None


def exchange(process: Process, line: str) -> str:
    print(line, file=process.stdin, flush=True)
    return required(process.stdout).readline()


def keep_in(process: Process, value: str) -> set[str]:
    words = exchange(process, f"keep {value}").split()
    assert words[:1] == ["kept"], " ".join(words)
    return set(words[1:])


class Product:
    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox
        self.directory = sandbox.directory(type(self).__name__.lower())
        self.name = self.directory.name
        self.jobs_done = 0
        self.processes: list[Process] = []

    def job(self, name: str) -> None:
        """Raises AssertionError or OSError on failure. May be called again with the same name."""
        raise NotImplementedError

    def finish_job(self) -> None:
        self.retry(self.job, f"work{self.jobs_done}")
        self.jobs_done += 1

    def retry[*Ts, T](self, call: Callable[[*Ts], T], *arguments: *Ts) -> T:
        """Repeats a call until it succeeds, as an application does after a connection loss, and returns its result."""
        outcome: T | Exception | None = None

        def succeeds() -> bool:
            nonlocal outcome
            assert all(process.poll() is None for process in self.processes), f"{self.name} exited"
            try:
                outcome = call(*arguments)
            except (AssertionError, OSError) as error:
                outcome = error
                return False
            return True

        eventually(lambda: f"a job of {self.name}: {outcome}", succeeds, JOB_PATIENCE)
        return cast(T, outcome)

    def kill(self) -> None:
        while self.processes:
            kill_group(self.processes.pop())

    def spawn(self, *command: Word, **options: Any) -> Process:
        self.processes.append(self.sandbox.spawn(command, log=self.name, cwd=self.directory, **options))
        return self.processes[-1]

    def write(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.write_text(text)
        return path

    def log(self) -> str:
        return (self.sandbox.path / f"{self.name}.log").read_text(errors="replace")


class Kafka(Product):
    """A broker that authenticates with SASL DIGEST-MD5, and protects its znodes with ACLs."""

    USER, PASSWORD = "kafka", "kafka-secret"

    def __init__(self, sandbox: Sandbox, connect_string: str) -> None:
        super().__init__(sandbox)
        address = f"127.0.0.1:{free_port()}"
        settings = {
            "broker.id": 0,
            "listeners": f"PLAINTEXT://{address}",
            "log.dirs": self.directory / "data",
            "zookeeper.connect": connect_string,
            "zookeeper.session.timeout.ms": 60000,
            "zookeeper.set.acl": "true",
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 0,
        }
        properties = self.write("server.properties", "".join(f"{key}={value}\n" for key, value in settings.items()))
        login = jaas.flag(properties.parent, Client=jaas.digest(username=self.USER, password=self.PASSWORD))
        # The SLF4J that this Kafka ships with.
        artifacts = (f"org.apache.kafka:kafka_2.13:{KAFKA_VERSION}", "org.slf4j:slf4j-simple:1.7.36")
        java = ["java", *TEST_JVM, "-cp", maven_classpath(f"kafka-{KAFKA_VERSION}", *artifacts)]
        self.broker_command = [*java, login, "kafka.Kafka", properties]
        self.client_command = [
            *java,
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            HERE / "KafkaClient.java",
            address,
        ]
        self.start()

    def start(self) -> None:
        self.spawn(*self.broker_command)
        self.client = self.spawn(*self.client_command, **PIPES)

    def keep(self, value: str) -> set[str]:
        """Adds a record to a topic that stays, and returns all records."""
        return keep_in(self.client, value)

    def job(self, name: str) -> None:
        """Creates a topic, and consumes what was produced."""
        words = exchange(self.client, f"work {name}").split()
        # A set, because a record that is sent again after a lost response may be there twice.
        assert set(words) == {"consumed", *(f"{name}-{n}" for n in range(10))}, " ".join(words)


class HBase(Product):
    LOG4J = """
log4j.rootLogger=INFO, err
log4j.appender.err=org.apache.log4j.ConsoleAppender
log4j.appender.err.target=System.err
log4j.appender.err.layout=org.apache.log4j.PatternLayout
log4j.appender.err.layout.ConversionPattern=%d{ISO8601} %p [%t] %c{1}: %m%n
"""

    def __init__(self, sandbox: Sandbox, connect_string: str) -> None:
        super().__init__(sandbox)
        settings = {
            "hbase.zookeeper.quorum": connect_string,
            "hbase.cluster.distributed": "true",
            "hbase.wal.provider": "filesystem",
            "hbase.rootdir": f"file://{self.directory}/data",
            "hbase.tmp.dir": f"{self.directory}/tmp",
            "hbase.unsafe.stream.capability.enforce": "false",
            # The start timeout defaults to 30 s, which a busy machine exceeds.
            "hbase.master.start.timeout.localHBaseCluster": JOB_PATIENCE * 1000,
            "hbase.master.init.timeout.localHBaseCluster": JOB_PATIENCE * 1000,
        }
        for server, port in zip(("master", "regionserver"), free_ports(2)):
            settings |= {
                f"hbase.{server}.port": port,
                f"hbase.{server}.info.port": -1,
                f"hbase.{server}.hostname": "localhost",
                f"hbase.{server}.ipc.address": "127.0.0.1",
            }
        artifacts = [f"org.apache.hbase:hbase-{part}:{HBASE_VERSION}" for part in ("server", "client")]
        # Before 3.4.3, Hadoop calls Subject.getSubject, which throws on Java 25.
        artifacts += [f"org.apache.hadoop:hadoop-{part}:3.5.0" for part in ("common", "auth")]
        self.command = [
            "java",
            *TEST_JVM,
            f"-Dlog4j.configuration=file:{self.write('log4j.properties', self.LOG4J)}",
            f"--class-path={maven_classpath(f'hbase-{HBASE_VERSION}', *artifacts)}",
            HERE / "HBaseServer.java",
            *(f"{key}={value}" for key, value in settings.items()),
        ]
        self.start()

    def start(self) -> None:
        self.server = self.spawn(*self.command, **PIPES)

    def keep(self, value: str) -> set[str]:
        """Adds a row to a table that stays, and returns all rows."""
        return keep_in(self.server, value)

    def job(self, name: str) -> None:
        """Creates a table, writes and reads a row, and deletes the table."""
        response = exchange(self.server, f"work {name}")
        assert response.split() == ["found", name], response


class Solr(Product):
    CONFIG = {
        "solrconfig.xml": """<config><luceneMatchVersion>LATEST</luceneMatchVersion>
<updateHandler class="solr.DirectUpdateHandler2"><updateLog/></updateHandler>
<requestHandler name="/select" class="solr.SearchHandler"/></config>""",
        "schema.xml": """<schema name="plain" version="1.6"><uniqueKey>id</uniqueKey>
<fieldType name="string" class="solr.StrField"/><fieldType name="long" class="solr.LongPointField" docValues="true"/>
<field name="id" type="string"/><field name="_version_" type="long"/></schema>""",
    }

    def __init__(
        self,
        sandbox: Sandbox,
        connect_string: str,
        session_ms: int = 60000,
        flags: Sequence[str] = (),
        settings: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(sandbox)
        self.port = free_port()
        self.has_config = False
        more = "".join(f'<str name="{key}">{value}</str>' for key, value in (settings or {}).items())
        self.write(
            "solr.xml",
            f"""<solr><solrcloud><str name="host">127.0.0.1</str><int name="hostPort">{self.port}</int>
<int name="zkClientTimeout">{session_ms}</int>{more}</solrcloud></solr>""",
        )
        # The Jetty that this Solr ships with.
        jetty = "org.eclipse.jetty.ee10:jetty-ee10-servlet:12.0.34"
        classpath = maven_classpath(f"solr-{SOLR_VERSION}", f"org.apache.solr:solr-core:{SOLR_VERSION}", jetty)
        properties = [
            f"-Dsolr.solr.home={self.directory}",
            f"-DzkHost={connect_string}",
            "-Dsolr.http1=true",
            "-Dlog4j2.level=INFO",
        ]
        self.command = ["java", *TEST_JVM, *flags, *properties, "-cp", classpath, HERE / "SolrNode.java", self.port]
        self.start()

    def start(self) -> None:
        self.spawn(*self.command)

    def request(self, path: str, body: bytes | None = None, **parameters: str | int) -> Json:
        return json.loads(http(f"http://127.0.0.1:{self.port}/solr/{path}?{urllib.parse.urlencode(parameters)}", body))

    def upload_config(self) -> None:
        packed = io.BytesIO()
        with zipfile.ZipFile(packed, "w") as archive:
            for file, text in self.CONFIG.items():
                archive.writestr(file, text)
        self.request("admin/configs", packed.getvalue(), action="UPLOAD", name="plain", overwrite="true")
        self.has_config = True

    def create_collection(self, name: str, **options: str | int) -> None:
        options |= {"numShards": 1, "collection.configName": "plain", "waitForFinalState": "true"}
        self.request("admin/collections", None, action="CREATE", name=name, **options)

    def job(self, name: str) -> None:
        """Creates a collection, indexes and finds a document, and deletes the collection."""
        assert self.keep(name, collection=name) == {name}
        self.request("admin/collections", action="DELETE", name=name)

    def keep(self, value: str, collection: str = "kept") -> set[str]:
        """Adds a document to a collection that stays, and returns all documents."""
        if not self.has_config:
            self.upload_config()
        if collection not in self.request("admin/collections", action="LIST")["collections"]:
            self.create_collection(collection)
        self.request(f"{collection}/update/json/docs", json.dumps({"id": value}).encode(), commit="true")
        return {document["id"] for document in self.request(f"{collection}/select", q="*:*")["response"]["docs"]}


class ClickHouse(Product):
    """A server with two replicas of a table."""

    def __init__(self, sandbox: Sandbox, connect_string: str) -> None:
        super().__init__(sandbox)
        self.server = ClickHouseServer(sandbox, connect_string).spawn()
        self.processes.append(required(self.server.process))

    def job(self, name: str) -> None:
        """Inserts a row into one replica, and reads all rows from the other."""
        query = self.server.query
        for replica in ("one", "other"):
            engine = f"ReplicatedMergeTree('/tables/t', '{replica}')"
            query(f"create table if not exists {replica} (name String) engine={engine} order by name")
        # ClickHouse deduplicates a repeated insert.
        query(f"insert into one values ('{name}')")
        query("system sync replica other")
        rows = query("select name from other order by toUInt32(substring(name, 5))")
        assert rows == [[f"work{n}"] for n in range(self.jobs_done + 1)]


class KeeperMap(Product):
    """The engine of a current ClickHouse, with a table whose rows are znodes."""

    def __init__(self, sandbox: Sandbox, connect_string: str) -> None:
        super().__init__(sandbox)
        self.engine = Engine(sandbox, *(address.split(":")[1] for address in connect_string.split(",")))
        self.processes.append(self.engine.process)

    def job(self, name: str) -> None:
        """Inserts, updates, selects and deletes a row."""
        query = self.engine.query
        self.engine.create_table("t")
        query(f"delete from d.t where k = '{name}'")
        query(f"insert into d.t values ('{name}', 1)")
        query(f"alter table d.t update v = v + 1 where k = '{name}'")
        assert query(f"select k, v from d.t where k in ('{name}', 'none')") == [[name, 2]]
        query(f"delete from d.t where k = '{name}'")

    def send_oversized(self) -> str:
        query = self.engine.query
        query("create table if not exists d.long (k String, v String) engine=KeeperMap('/long') primary key k")
        return error_of(
            lambda: query(f"insert into d.long values ('long', repeat('0123456789abcdef', {OVERSIZED // 16}))")
        )


def error_of(call: Callable[[], object]) -> str:
    try:
        call()
    except AssertionError as error:
        return str(error)
    return "no error"
