"""Debian's ZooKeeper, with unchanged scripts, becomes Ferrokeeper by one line, and Java again without that line.

Only -D flags demand SASL, so a server that missed its flags would be open.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from puresasl.client import SASLClient

from harness import jaas, wire
from harness.ports import free_port
from harness.project import cached
from harness.server import MAIN_CLASS, four_letter
from harness.session import Session, check
from harness.waiting import eventually
from packages.system import System

pytestmark = [pytest.mark.root, pytest.mark.go, pytest.mark.zkserver_script, pytest.mark.xdist_group("debian")]

THE_LINE = "JAVA=/usr/lib/ferrokeeper/bin/java\n"
ENVIRONMENT = "/etc/zookeeper/conf_example/environment"
CONFIG = "/etc/zookeeper/conf_example/zoo.cfg"
SCRIPTS = "/usr/share/zookeeper/bin"
FLAGS = (
    "-Djava.security.auth.login.config=/etc/zookeeper/jaas.conf -Dzookeeper.sessionRequireClientSASLAuth=true "
    "-Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
)
SASL, AUTHENTICATION_REQUIRED = 102, -124


def zookeeperd():
    """The package with the init script. Installing it on this machine would start a server."""
    download = lambda directory: subprocess.run(["apt-get", "download", "zookeeperd"], cwd=directory, check=True)
    [file] = cached("zookeeperd", "zookeeperd", download).glob("*.deb")
    return file


class Host(System):
    """A machine with both packages, whose server is controlled by Debian's init script."""

    script, pid_file, variable = "/etc/init.d/zookeeper", "/run/zookeeper/zookeeper.pid", "JAVA_OPTS"

    def __init__(self, sandbox, package):
        super().__init__(sandbox)
        self.install(package)
        shutil.copyfile(zookeeperd(), self.path("/zookeeperd.deb"))
        self.run("dpkg", "--extract", "/zookeeperd.deb", "/")
        self.port, self.pid = free_port(), None
        accounts = {"Server": jaas.digest(user_bob="secret"), "Client": jaas.digest(username="bob", password="secret")}
        jaas.flag(self.path("/etc/zookeeper"), **accounts)
        self.environment = self.path(ENVIRONMENT).read_text() + f'{self.variable}="{FLAGS}"\n'
        self.configure()
        sandbox.on_close(self.close)

    def configure(self, *lines, sid=1):
        self.path("/etc/zookeeper/conf_example/myid").write_text(str(sid))
        own = ["dataDir=/var/lib/zookeeper", f"clientPort={self.port}", "clientPortAddress=127.0.0.1"]
        self.path(CONFIG).write_text("\n".join([*own, "admin.enableServer=false", *lines, ""]))

    def start(self, kind):
        self.path(ENVIRONMENT).write_text(self.environment + (THE_LINE if kind == "ferrokeeper" else ""))
        self.run(self.script, "start")
        pid_file = self.path(self.pid_file)
        self.pid = int(eventually("the pid file", lambda: pid_file.exists() and pid_file.read_text()))

    def is_running(self):
        with contextlib.suppress(OSError):
            return Path(f"/proc/{self.pid}/exe").readlink()

    def wait_serving(self, kind):
        def status():
            assert self.is_running(), self.log()
            response = four_letter(self.port, "srvr") or ""
            return "Mode: " in response and response

        assert ("ferrokeeper" in eventually(f"{kind} to serve", status)) == (kind == "ferrokeeper")
        assert re.match(f"java .* {MAIN_CLASS} ", self.output("ps", "-ww", "-o", "comm=,args=", self.pid))
        self.run(self.script, "status")

    def stop(self):
        self.run(self.script, "stop")
        eventually("the server to exit", lambda: not self.is_running())
        self.pid = None

    def close(self):
        if self.is_running():
            os.kill(self.pid, signal.SIGKILL)
        (self.sandbox.path / f"{self.port}.server.log").write_text(self.log())

    def log(self):
        return "".join(file.read_text() for file in self.path("/var/log/zookeeper").glob("*.log"))

    def assert_has(self, names):
        """The server has exactly these znodes, also after an anonymous client has tried to add one."""
        anonymous = Session(lambda: [self.port])
        with contextlib.suppress(wire.Lost):  # The server closes the connection, possibly before the response.
            assert anonymous.attempt(wire.CREATE, wire.create_body("/anonymous", b"", 0))[0] == AUTHENTICATION_REQUIRED
        anonymous.lose()
        session = log_in(self)
        session.sync()
        assert set(session.children("/")) == {"zookeeper", *names}


class ApacheHost(Host):
    """The server is controlled by Apache's script, as Debian ships it."""

    script, pid_file, variable = f"{SCRIPTS}/zkServer.sh", "/var/lib/zookeeper/zookeeper_server.pid", "JVMFLAGS"


def log_in(*hosts):
    """A session that authenticates on each of its connections."""
    session = Session(lambda: [host.port for host in hosts], 60_000)

    def exchange(token):
        error, reply = session.connection.call(SASL, wire.blob(token))
        check(error)
        return reply.blob()

    def authenticate():
        sasl = SASLClient("zk-sasl-md5", "zookeeper", "DIGEST-MD5", username="bob", password="secret")
        exchange(sasl.process(exchange(b"")))

    session.on_connect.append(authenticate)
    return session


@pytest.mark.parametrize("cls", [Host, ApacheHost], ids=["init_script", "zkServer"])
def test_standalone_server_there_and_back(sandbox, package, cls):
    host, written = cls(sandbox, package), []
    for phase, kind in enumerate(["java", "ferrokeeper", "java", "ferrokeeper"]):
        host.start(kind)
        host.wait_serving(kind)
        log_in(host).ensure(f"/{phase}")
        written.append(str(phase))
        host.assert_has(written)
        host.stop()
    assert "transactions replayed" in host.log()


def test_other_scripts_of_apache_need_no_jvm(sandbox, package):
    host = ApacheHost(sandbox, package)
    host.path("/usr/bin/java").unlink()
    host.start("ferrokeeper")
    host.wait_serving("ferrokeeper")
    assert re.match(r"Apache ZooKeeper, version 3\.\d+\.\d+-ferrokeeper", host.output(host.script, "version"))
    host.run(f"{SCRIPTS}/zkCli.sh", "-server", f"127.0.0.1:{host.port}", "create", "/a")
    host.run(f"{SCRIPTS}/zkCleanup.sh", "-n", "3")
    host.assert_has(["a"])
    host.stop()
    assert host.run(host.script, "status", check=False).returncode == 1


@pytest.mark.systemd
def test_drop_in_file_replaces_usr_bin_java(sandbox, package):
    """No systemd runs here: systemd-analyze reads the file, and the test makes the mount."""
    host, unit = Host(sandbox, package), "/etc/systemd/system/zookeeper.service"
    drop_in = "/usr/share/ferrokeeper/replace-java.conf"
    host.path(unit).write_text("[Service]\nExecStart=/usr/bin/java\n")
    host.run("install", "-D", "-m", "644", "-t", f"{unit}.d", drop_in)
    assert "zookeeper" not in host.run("systemd-analyze", "verify", unit, check=False).stderr
    [paths] = re.findall(r"(?m)^BindReadOnlyPaths=(.*):(.*)", host.path(drop_in).read_text())
    host.run("mount", "--bind", "--read-only", *paths)
    host.start("java")
    host.wait_serving("ferrokeeper")
    host.assert_has([])


@pytest.mark.release
def test_ensemble_there_and_back_under_load(sandbox, package):
    hosts = [Host(sandbox, package) for _ in range(3)]
    members = [
        f"server.{sid}=127.0.0.1:{free_port()}:{free_port()};127.0.0.1:{host.port}" for sid, host in enumerate(hosts, 1)
    ]
    for sid, host in enumerate(hosts, 1):
        host.configure("initLimit=10", "syncLimit=5", "snapshotSizeFactor=-1", *members, sid=sid)
        host.start("java")
    for host in hosts:
        host.wait_serving("java")
    session, written, is_done = log_in(*hosts), [], threading.Event()
    session.ensure("/load")

    def write():
        while not is_done.wait(0.01):
            session.ensure(f"/load/{len(written)}")
            written.append(str(len(written)))

    def assert_progress():
        count = len(written) + 20
        eventually("more writes", lambda: writer.result() if writer.done() else len(written) >= count)
        for host in hosts:
            host.assert_has(["load"])
            reader = log_in(host)
            reader.sync()
            assert set(reader.children("/load")) >= set(written[:count])

    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as at_end:
        at_end.callback(is_done.set)
        writer = pool.submit(write)
        assert_progress()
        for kind in ("ferrokeeper", "java"):
            for host in sorted(hosts, key=lambda host: "Mode: leader" in four_letter(host.port, "srvr")):
                host.stop()
                host.start(kind)
                host.wait_serving(kind)
                assert_progress()
    writer.result()
