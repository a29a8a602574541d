"""The Debian package: its contents, installation, systemd unit, zkServer.sh, upgrade and removal.

The package is installed into an overlay of this machine's root directory, which is discarded afterwards.
"""

import re
import signal

import pytest

from harness.ports import free_port
from harness.server import MAIN_CLASS, four_letter
from harness.waiting import eventually
from packages.installed import InstalledServer, assert_reads_its_write
from packages.system import System

pytestmark = [pytest.mark.extended, pytest.mark.go, pytest.mark.xdist_group("debian")]

CONFIG = "/etc/ferrokeeper/zoo.cfg"
UNIT = "/lib/systemd/system/ferrokeeper.service"
ZK_SERVER = "/usr/share/ferrokeeper/bin/zkServer.sh"


def service(system):
    """The server as systemd would start it. It is not started yet."""
    unit = dict(re.findall(r"(?m)^(\w+)=(.*)", system.path(UNIT).read_text()))
    user = ["setpriv", f"--reuid={unit['User']}", f"--regid={unit['Group']}", "--init-groups"]
    command_line = [*system.enter, *user, *unit["ExecStart"].split()]
    return system.sandbox.server(
        kind="ferrokeeper", start=False, cls=InstalledServer, command_line=command_line, config=system.path(CONFIG)
    )


@pytest.fixture(scope="module")
def system(module_sandbox, package):
    return System(module_sandbox).install(package)


def test_contents(sandbox, package):
    entries = [line.split() for line in sandbox.run(["dpkg-deb", "--contents", package]).stdout.splitlines()]
    assert {entry[-1] for entry in entries} >= {
        "./usr/bin/ferrokeeper",
        "./lib/systemd/system/ferrokeeper.service",
        "./usr/bin/ferrokeeper-backup-job",
        "./lib/systemd/system/ferrokeeper-backup.service",
        "./lib/systemd/system/ferrokeeper-backup.timer",
        "./etc/ferrokeeper/zoo.cfg",
        "./etc/default/ferrokeeper",
        "./usr/share/doc/ferrokeeper/NOTICES.txt",
        "./usr/share/doc/ferrokeeper/sbom.cdx.json",
        "./usr/share/ferrokeeper/alerts.yml",
        "./usr/share/ferrokeeper/dashboard.json",
        "./usr/share/ferrokeeper/bin/zkCleanup.sh",
        "./usr/share/man/man1/ferrokeeper.1.gz",
        "./usr/share/man/man1/ferrokeeper-backup.1.gz",
        "./usr/share/zsh/vendor-completions/_ferrokeeper",
        "./usr/share/fish/vendor_completions.d/ferrokeeper.fish",
    }
    assert {entry[1] for entry in entries} == {"root/root"}


def test_zoo_cfg_is_a_conffile(sandbox, package):
    assert CONFIG in sandbox.run(["dpkg-deb", "--info", package, "conffiles"]).stdout.splitlines()


@pytest.mark.root
def test_installs(system):
    assert system.output("dpkg-query", "--show", "--showformat=${Status}", "ferrokeeper") == "install ok installed"


@pytest.mark.root
@pytest.mark.parametrize(
    "typed, completed", [("statu", "status"), ("restore --ti", "--time"), ("cli getE", "getEphemerals")]
)
def test_bash_completion(system, typed, completed):
    script = """
        source /usr/share/bash-completion/completions/ferrokeeper
        COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
        _ferrokeeper ferrokeeper "${!#}" "${COMP_WORDS[COMP_CWORD - 1]}"
        echo "${COMPREPLY[*]}"
    """
    assert system.output("bash", "-c", script, "bash", "ferrokeeper", *typed.split()) == completed


@pytest.mark.root
def test_default_configuration_is_valid(system):
    system.run("ferrokeeper", "config", "check", CONFIG)


@pytest.mark.root
@pytest.mark.systemd
def test_unit_is_valid(system):
    done = system.run("systemd-analyze", "verify", UNIT, check=False)
    # It also reports on the machine's other units.
    assert "ferrokeeper" not in done.stdout + done.stderr


@pytest.mark.root
def test_unit_waits_for_the_notification(system):
    """operations/test_systemd.py tests the server's side."""
    assert "Type=notify" in system.path(UNIT).read_text().splitlines()


@pytest.mark.root
def test_package_never_starts_a_server(sandbox, package):
    """An empty server would take port 2181 as soon as Java stops for a migration."""
    system = System(sandbox)
    system.path("/run/systemd/system").mkdir(parents=True, exist_ok=True)
    # Comes first on the PATH. Every restart fails, which must not leave the package half configured.
    systemctl = system.path("/usr/sbin/systemctl")
    systemctl.unlink(missing_ok=True)
    systemctl.write_text('#!/bin/sh\necho "$*" >> /calls\n[ "$1" != try-restart ]\n')
    systemctl.chmod(0o755)
    calls = lambda: [line for line in system.path("/calls").read_text().splitlines() if line != "daemon-reload"]

    system.install(package)
    assert calls() == []
    assert not list(system.path("/etc/systemd").glob("**/ferrokeeper*"))
    system.install(package)
    assert calls() == ["try-restart ferrokeeper"]


@pytest.mark.root
def test_service_from_start_to_removal(sandbox, package, subtests):
    system = System(sandbox).install(package)
    server = service(system)
    cli = ["ferrokeeper", "cli", "-server", server.connect_string]

    with subtests.test("starts"):
        server.start()
    with subtests.test("serves"):
        assert_reads_its_write(system.output, *cli)
    with subtests.test("reports its status"):
        system.run("ferrokeeper", "status", CONFIG)
    with subtests.test("stops"):
        assert server.stop() == 0
    with subtests.test("starts on data that root restored"):
        system.run("ferrokeeper", "backup", CONFIG, "/backup")
        system.run("rm", "-r", "/var/lib/ferrokeeper/ferrokeeper", "/var/lib/ferrokeeper/version-2")
        system.run("ferrokeeper", "restore", "/backup", CONFIG)
        server.start()
        assert system.output(*cli, "--quiet", "get", "/a") == "1"
        assert server.stop() == 0
    with subtests.test("an upgrade keeps the configuration"):
        system.install(package)
        assert f"clientPort={server.port}" in system.path(CONFIG).read_text()
    with subtests.test("removal keeps the data"):
        system.run("dpkg", "--no-triggers", "--remove", "ferrokeeper")
        assert not system.path("/usr/bin/ferrokeeper").exists()
        assert any(system.path("/var/lib/ferrokeeper/version-2").glob("snapshot.*"))


def write_config_directory(system, directory):
    """Writes a configuration with unusual names and spacing, and returns the client port."""
    port = free_port()
    system.path(directory).mkdir()
    system.path(f"{directory}/own.cfg").write_text(
        f"dataDir = {directory}/data \nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n"
    )
    system.path(f"{directory}/zookeeper-env.sh").write_text(
        f"ZOOCFG=own.cfg ZOO_LOG_DIR={directory}/logs ZOOPIDFILE={directory}/run/pid\n"
    )
    return port


def wait_serving(port):
    eventually("the server to serve", lambda: "Mode:" in (four_letter(port, "srvr") or ""))


@pytest.mark.root
def test_zkserver_creates_directories_and_reads_zookeeper_env(system):
    port = write_config_directory(system, "/new")
    system.run(ZK_SERVER, "--config", "/new", "start")
    wait_serving(port)
    assert system.path("/new/run/pid").exists()
    system.run(ZK_SERVER, "--config", "/new", "stop")
    assert list(system.path("/new/logs").iterdir())
    assert not system.path("/new/run/pid").exists()


@pytest.mark.root
def test_zkserver_stop_ignores_a_stale_pid_file(sandbox, system):
    """After a crash, the pid in the file may belong to any process."""
    other = sandbox.spawn(["sleep", "infinity"])
    system.path("/var/lib/ferrokeeper/zookeeper_server.pid").write_text(f"{other.pid}\n")
    assert "no zookeeper to stop" in system.output(ZK_SERVER, "stop", CONFIG)
    # The exit status shows which signal came first: a SIGTERM from the script, or this one.
    other.kill()
    assert other.wait() == -signal.SIGKILL


def start_by_hand(system, directory, *command):
    """Starts a server with this command, and writes its pid file. Returns the process and the client port."""
    port = write_config_directory(system, directory)
    server = system.sandbox.spawn([*system.enter, *command, f"{directory}/own.cfg"], log="server")
    system.path(f"{directory}/run").mkdir()
    system.path(f"{directory}/run/pid").write_text(str(server.pid))
    wait_serving(port)
    return server, port


@pytest.mark.root
def test_zkserver_stops_a_server_that_runs_as_java(system):
    server, _ = start_by_hand(system, "/java", "/usr/lib/ferrokeeper/bin/java", "-cp", "zookeeper.jar", MAIN_CLASS)
    assert "already running" in system.run(ZK_SERVER, "--config", "/java", "start", check=False).stdout
    assert system.output(ZK_SERVER, "--config", "/java", "stop").endswith("STOPPED")
    assert server.poll() == 0


@pytest.mark.root
def test_zkserver_stop_fails_for_the_server_of_another_user(system):
    _, port = start_by_hand(system, "/foreign", "/usr/bin/ferrokeeper", "server")
    done = system.run("setpriv", "--reuid=nobody", ZK_SERVER, "--config", "/foreign", "stop", check=False)
    assert (done.returncode, done.stdout) == (1, "Stopping zookeeper ... FAILED TO STOP\n")
    wait_serving(port)


@pytest.mark.root
def test_zkserver_stop_returns_if_the_server_stays_a_zombie(sandbox, system):
    """The first process of a container may never reap its children. Here that parent is `sleep`."""
    port = write_config_directory(system, "/zombie")
    pid_file = system.path("/zombie/run/pid")
    pid_file.parent.mkdir()
    script = "/usr/bin/ferrokeeper server /zombie/own.cfg & echo $! > /zombie/run/pid; exec sleep infinity"
    sandbox.spawn([*system.enter, "sh", "-c", script], log="server")
    wait_serving(port)
    eventually("the pid file", lambda: pid_file.exists() and pid_file.read_text())
    system.run("timeout", "60", ZK_SERVER, "--config", "/zombie", "stop")
    assert system.run("ferrokeeper", "status", "/zombie/own.cfg", check=False).returncode != 0
