"""Kafka, Solr, HBase and ClickHouse as processes of their own. Each can do one whole piece of its work, again and again."""

import atexit
import io
import json
import os
import subprocess
import threading
import urllib.error
import urllib.parse
import urllib.request
import zipfile

from cluster import TEST_JVM, Failed, eventually
from engines import Engine
from ports import free_ports

HERE = os.path.dirname(os.path.abspath(__file__))
WORK = os.environ["WORK"]
GIVE_UP_S = 300
# jute.maxbuffer is half of it.
TOO_MUCH = "x" * (2 << 20)


def http(url, body=None):
    """(status, text); OSError when nobody answers."""
    request = urllib.request.Request(url, data=body, headers={"Content-Type": "application/octet-stream"})
    try:
        with urllib.request.urlopen(request, timeout=GIVE_UP_S) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode(errors="replace")


def converse(process, line):
    process.stdin.write(line + "\n")
    process.stdin.flush()
    return process.stdout.readline()


class Product:
    """`work(name)` does one piece, and raises Failed when it was not done; it can be repeated. `send_too_much()` makes the
    product send a request that is longer than ZooKeeper takes, and gives what it says of the answer; None where it has no way
    to send one."""

    def __init__(self, name=None):
        self.name = name or type(self).__name__
        self.directory = os.path.join(WORK, self.name)
        os.makedirs(self.directory)
        self.done, self.failure = 0, None

    def send_too_much(self):
        return None

    def start(self, *command, **rest):
        """A process that ends with this one, whatever way."""
        with open(os.path.join(self.directory, "log"), "ab") as log:
            process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], cwd=self.directory,
                                       **{"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, **rest})
        atexit.register(process.kill)
        return process

    def write(self, name, text):
        path = os.path.join(self.directory, name)
        with open(path, "w") as file:
            file.write(text)
        return path

    def log(self):
        with open(os.path.join(self.directory, "log"), errors="replace") as file:
            return file.read()

    def work_once(self):
        """What a lost connection has interrupted is done once more, as its users do. `failure` says why it was not done."""
        complaint = None

        def works():
            nonlocal complaint
            try:
                self.work(f"work{self.done}")
                return True
            except (AssertionError, OSError) as error:
                complaint = error
        try:
            eventually(lambda: f"{self.name} works: {complaint}", works, GIVE_UP_S)
            self.done += 1
        except Exception as error:
            self.failure = error


class Kafka(Product):
    def __init__(self, members):
        super().__init__()
        port, = free_ports(1)
        settings = self.write("server.properties", f"""
broker.id=0
listeners=PLAINTEXT://127.0.0.1:{port}
log.dirs={self.directory}/data
zookeeper.connect={members}
zookeeper.session.timeout.ms=60000
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
""")
        java = ["java", *TEST_JVM.split(), "-cp", os.environ["CLASSPATH_KAFKA"]]
        self.start(*java, "kafka.Kafka", settings)
        self.client = self.start(*java, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", os.path.join(HERE, "KafkaClient.java"),
                                 f"127.0.0.1:{port}", stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def send_too_much(self):
        answer = converse(self.client, "long long")
        # The client is told that there was an error, and the broker's log says which.
        return answer if answer.startswith("consumed") else self.log()

    def work(self, name):
        """A topic is made, and gives what was put there."""
        answer = converse(self.client, f"work {name}").split()
        # What is sent again after a lost answer may be there twice.
        if answer[:1] != ["consumed"] or set(answer[1:]) != {f"{name}-{n}" for n in range(10)}:
            raise Failed(f"topic {name}: {' '.join(answer) or 'the client ended'}")


class HBase(Product):
    def __init__(self, members):
        super().__init__()
        settings = {
            "hbase.zookeeper.quorum": members, "hbase.cluster.distributed": "true", "hbase.wal.provider": "filesystem",
            "hbase.rootdir": f"file://{self.directory}/data", "hbase.tmp.dir": f"{self.directory}/tmp",
            "hbase.unsafe.stream.capability.enforce": "false",
        }
        for server, port in zip(("master", "regionserver"), free_ports(2)):
            settings |= {f"hbase.{server}.port": port, f"hbase.{server}.info.port": -1,
                         f"hbase.{server}.hostname": "localhost", f"hbase.{server}.ipc.address": "127.0.0.1"}
        logging = self.write("log4j.properties", """
log4j.rootLogger=INFO, err
log4j.appender.err=org.apache.log4j.ConsoleAppender
log4j.appender.err.target=System.err
log4j.appender.err.layout=org.apache.log4j.PatternLayout
log4j.appender.err.layout.ConversionPattern=%d{ISO8601} %p [%t] %c{1}: %m%n
""")
        self.server = self.start("java", *TEST_JVM.split(), f"-Dlog4j.configuration=file:{logging}", "-cp",
                                 os.environ["CLASSPATH_HBASE"], os.path.join(HERE, "HBaseServer.java"),
                                 *(f"{key}={value}" for key, value in settings.items()),
                                 stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def work(self, name):
        """A table is made, gives what was put there, and is removed."""
        answer = converse(self.server, name)
        if answer.split() != ["found", name]:
            raise Failed(f"table {name}: {answer or 'the server ended'}")


class Solr(Product):
    CONFIG = {
        "solrconfig.xml": """<config><luceneMatchVersion>9.12</luceneMatchVersion>
<updateHandler class="solr.DirectUpdateHandler2"><updateLog/></updateHandler>
<requestHandler name="/select" class="solr.SearchHandler"/></config>""",
        "schema.xml": """<schema name="plain" version="1.6"><uniqueKey>id</uniqueKey>
<fieldType name="string" class="solr.StrField"/><fieldType name="long" class="solr.LongPointField" docValues="true"/>
<field name="id" type="string"/><field name="_version_" type="long"/></schema>""",
    }

    def __init__(self, members, name=None, session_ms=60000, flags=()):
        super().__init__(name)
        self.port, = free_ports(1)
        self.write("solr.xml", f"""<solr><solrcloud><str name="host">127.0.0.1</str><int name="hostPort">{self.port}</int>
<str name="hostContext">solr</str><int name="zkClientTimeout">{session_ms}</int></solrcloud></solr>""")
        self.process = self.start(
            "java", *TEST_JVM.split(), *flags, f"-Dsolr.solr.home={self.directory}", f"-DzkHost={members}", "-Dsolr.http1=true",
            "-Dlog4j2.level=INFO", "-cp", os.environ["CLASSPATH_SOLR"], os.path.join(HERE, "SolrNode.java"), str(self.port))
        self.has_config = False

    def ask(self, path, body=None, **parameters):
        url = f"http://127.0.0.1:{self.port}/solr/{path}?" + urllib.parse.urlencode(parameters)
        status, answer = http(url, body)
        if status != 200:
            raise Failed(f"{url}: {status} {answer}")
        return json.loads(answer)

    def work(self, name):
        """A collection is made, finds its document, and is removed."""
        if not self.has_config:
            packed = io.BytesIO()
            with zipfile.ZipFile(packed, "w") as archive:
                for file, text in self.CONFIG.items():
                    archive.writestr(file, text)
            self.ask("admin/configs", packed.getvalue(), action="UPLOAD", name="plain", overwrite="true")
            self.has_config = True
        if name not in self.ask("admin/collections", action="LIST")["collections"]:
            made = {"name": name, "numShards": 1, "collection.configName": "plain", "waitForFinalState": "true"}
            self.ask("admin/collections", action="CREATE", **made)
        self.ask(f"{name}/update/json/docs", json.dumps({"id": name}).encode(), commit="true")
        found = self.ask(f"{name}/select", q=f"id:{name}")["response"]
        if found["numFound"] != 1 or found["docs"][0]["id"] != name:
            raise Failed(f"collection {name}: {found}")
        self.ask("admin/collections", action="DELETE", name=name)

    def send_too_much(self):
        try:
            return self.ask("admin/configs", TOO_MUCH.encode(), action="UPLOAD", name="plain", filePath="long.txt",
                            overwrite="true")
        except Failed as error:
            return str(error)


class ClickHouse(Product):
    """Debian's server, which is old, with two replicas of a table: one fetches from the other."""

    def __init__(self, members):
        super().__init__()
        port, tcp, interserver = free_ports(3)
        self.url = f"http://127.0.0.1:{port}/"
        nodes = "".join("<node><host>{}</host><port>{}</port></node>".format(*member.split(":")) for member in members.split(","))
        config = self.write("config.xml", f"""<yandex>
<logger><level>information</level><console>1</console></logger>
<listen_host>127.0.0.1</listen_host><http_port>{port}</http_port><tcp_port>{tcp}</tcp_port>
<interserver_http_host>127.0.0.1</interserver_http_host><interserver_http_port>{interserver}</interserver_http_port>
<path>{self.directory}/data/</path><tmp_path>{self.directory}/data/tmp/</tmp_path>
<mark_cache_size>5000000</mark_cache_size><default_profile>default</default_profile>
<users_config>config.xml</users_config><profiles><default/></profiles><quotas><default/></quotas>
<users><default><password/><networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota></default></users>
<zookeeper>{nodes}</zookeeper>
</yandex>""")
        self.start(os.environ["CLICKHOUSE_SERVER"], f"--config-file={config}")

    def ask(self, query, **settings):
        status, answer = http(self.url + "?" + urllib.parse.urlencode(settings), query.encode())
        if status != 200:
            raise Failed(f"{query[:100]}: {answer}")
        return answer.split()

    def work(self, name):
        """What one replica takes, the other one has."""
        for replica in ("one", "other"):
            self.ask(f"create table if not exists {replica} (name String) engine=ReplicatedMergeTree('/tables/t', '{replica}') "
                     "order by name")
        # The same block is taken once only.
        self.ask(f"insert into one values ('{name}')")
        self.ask("system sync replica other")
        found = self.ask("select name from other order by toUInt32(substring(name, 5))")
        if found != [f"work{n}" for n in range(self.done + 1)]:
            raise Failed(f"the other replica has {found}")

    def send_too_much(self):
        try:
            return self.ask(f"create table long (name String default '{TOO_MUCH}') "
                            "engine=ReplicatedMergeTree('/tables/long', 'one') order by name", max_query_size=1 << 30)
        except Failed as error:
            return str(error)


class KeeperMap(Product):
    """The engine of a ClickHouse of today, with a table whose rows are nodes."""

    def __init__(self, members):
        super().__init__()
        self.engine = Engine(*(member.split(":")[1] for member in members.split(",")))
        atexit.register(self.engine.process.kill)

    def log(self):
        return self.engine.log()

    def ask(self, query):
        answer = self.engine.try_ask(query)
        if "error" in answer:
            raise Failed(f"{query}: {answer['error']}")
        return answer["rows"]

    def work(self, name):
        """A row is added, changed, found and removed."""
        self.engine.table("t")
        self.ask(f"delete from d.t where k = '{name}'")
        self.ask(f"insert into d.t values ('{name}', 1)")
        self.ask(f"alter table d.t update v = v + 1 where k = '{name}'")
        found = self.ask(f"select k, v from d.t where k in ('{name}', 'none')")
        if found != [[name, 2]]:
            raise Failed(f"{name}: {found}")
        self.ask(f"delete from d.t where k = '{name}'")

    def send_too_much(self):
        self.engine.ask("create table if not exists d.long (k String, v String) engine=KeeperMap('/long') primary key k")
        return str(self.engine.try_ask(f"insert into d.long values ('long', repeat('0123456789abcdef', {len(TOO_MUCH) // 16}))"))
