"""Follows the handbook's page on installation, verbatim, for each kind of installation.

The machines are overlays of this machine's root directory. apt-get, dnf, sudo and the servers are real, while ssh and
systemctl are stand-ins. ensemble/vms/test_package.py runs the same commands under systemd.
"""

import hashlib
import re
import shutil
import socket
from pathlib import Path

import pytest

from ensemble.vms.guest import SUBNET, private_network
from harness.firewall import run
from harness.waiting import eventually
from operations.handbook.pages import HANDBOOK, PAGES
from operations.handbook.procedures import procedures
from packages.kinds import KINDS, base_system, commands
from packages.system import System

pytestmark = [
    pytest.mark.extended,
    pytest.mark.go,
    pytest.mark.rpm,
    pytest.mark.sudo,
    pytest.mark.procps,
    pytest.mark.namespaces,
    pytest.mark.xdist_group("debian"),
]

HOSTS = ("zk1", "zk2", "zk3")
DATA = "/var/lib/ferrokeeper"
CONFIGS = ("/etc/ferrokeeper/zoo.cfg", "/etc/default/ferrokeeper", "/etc/default/ferrokeeper-backup")
# Logs in as a user who has no rights but sudo. The variable with the name of a host has a process of that machine.
SSH = """
ssh() {
  if [ "$1" = -t ]; then shift; fi
  nsenter --target "${!1}" --mount --net --pid --root --wd setpriv --reuid=login --regid=users --clear-groups \\
    env --ignore-environment --chdir=/home/login PATH=/usr/bin:/bin bash -c "${*:2}"
}
"""


@pytest.fixture(autouse=True)
def network():
    with private_network():
        yield


@pytest.fixture(scope="module")
def base_rpm(module_sandbox):
    return base_system(module_sandbox)


class Machine(System):
    """A machine without Ferrokeeper. A member has a `number`, which is the end of its address."""

    def __init__(self, sandbox, base_rpm, number=None):
        super().__init__(sandbox, is_isolated=bool(number))
        if number:
            peer = ["peer", "name", "eth0", "netns", str(self.pid)]
            run("ip", "link", "add", f"veth{number}", "master", "br0", "up", "type", "veth", *peer)
            self.shell(f"ip link set lo up; ip address add {SUBNET}.{number}/24 dev eth0; ip link set eth0 up")
        names = "".join(f"{SUBNET}.{sid} {host}\n" for sid, host in enumerate(HOSTS, 1))
        self.path("/etc/hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()}\n{names}")
        self.path("/etc/sudoers.d/login").write_text("login ALL=(ALL) NOPASSWD: ALL\n")
        shutil.copy(Path(__file__).with_name("systemctl"), self.path("/usr/bin"))
        shutil.copy(base_rpm, self.path("/base.rpm"))
        self.shell("useradd --create-home login; mkdir -p /run/systemd/system; touch /failures; rpm -i /base.rpm")
        sandbox.on_close(self.close, number)

    def close(self, number):
        if (journal := self.path("/journal")).exists():
            shutil.copy(journal, self.sandbox.path / f"zk{number}.log")
        assert self.path("/failures").read_text() == ""

    def shell(self, script, **options):
        return self.run("bash", "-e", "-c", script, **options)

    def download(self, file):
        """Returns a new directory of the machine, which has only that file."""
        directory = self.output("mktemp", "--directory", "--tmpdir=/root")
        shutil.copy(file, self.path(directory))
        return directory

    def install_kind(self, kind, build):
        self.shell(f"cd {self.download(build.file(kind))}\n{commands(f'install-on-one-machine {kind}')}")
        return self

    def is_running(self):
        return self.run("systemctl", "is-active", "ferrokeeper", check=False).returncode == 0

    def assert_runs(self, build, pid_file="/run/server.pid"):
        running = self.path(f"/proc/{self.path(pid_file).read_text().strip()}/exe")
        assert checksum(running) == checksum(build.program)


def checksum(path):
    return hashlib.sha256(path.read_bytes()).hexdigest()


def replace_disk():
    """The steps of "Replace a disk". Only the join gets the standard input, as only the join asks a question."""
    steps = procedures()
    script = "service=ferrokeeper config=/etc/ferrokeeper/zoo.cfg\n"
    for step in ("decide", "prepare", "join", "start"):
        [(_, block)] = steps[f"replace-disk give-a-member-a-new-disk {step}"]
        script += block.code if step == "join" else f"{{\n{block.code}}} < /dev/null\n"
    return script


def test_every_block_is_known():
    """A new block needs a step in one of the tests below."""
    sections = ("install-on-one-machine", "set-up-an-ensemble", "uninstall")
    names = {f"{section} {kind}" for section in sections for kind in KINDS} | {"set-up-an-ensemble", "run-zkcleanupsh"}
    names |= {"run-from-the-unpacked-archive archive", "run-from-the-unpacked-archive archive upgrade"}
    names |= {"put-the-data-on-a-volume-of-its-own"}  # needs a disk: see ensemble/vms/test_package.py
    assert set(procedures("install")) == {f"install {name}" for name in names}


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_ensemble_from_installation_to_removal(sandbox, base_rpm, packages, older_packages, kind):
    members = [Machine(sandbox, base_rpm, number) for number in (1, 2, 3)]
    operator = Machine(sandbox, base_rpm).install_kind(kind, older_packages)
    hosts = " ".join(f"{host}={member.pid}" for host, member in zip(HOSTS, members, strict=True))
    operator.path("/session").write_text(f"{SSH}\n{hosts}\n")
    operate = lambda script: operator.shell(f". /session\n{script}").stdout
    choose = lambda build: f"cd {operator.download(build.file(kind))}\n{commands(f'set-up-an-ensemble {kind}')}"

    operate(choose(older_packages) + commands("set-up-an-ensemble"))
    for member in members:
        assert set(member.path("/calls").read_text().splitlines()) == {"daemon-reload"}, "nothing starts"
    output = operate(commands("set-up-an-ensemble", "procedure") + "export -p | grep FERROKEEPER_ >> /session")
    assert "HEALTHY  3 of 3" in output
    assert "MAY STOP  server 1, server 2, server 3" in output
    operate("ferrokeeper create /kept 0")

    for member in members:
        member.assert_runs(older_packages)
        member.shell(f"echo '# edited' | tee -a {' '.join(CONFIGS)}")
    configs = lambda: [member.path(config).read_text() for member in members for config in CONFIGS]
    edited = configs()
    # The upgrade, and then the downgrade.
    for writes, build in enumerate([packages, older_packages]):
        operate(choose(build) + commands("upgrade-an-ensemble", "procedure", page="upgrade"))
        for member in members:
            member.assert_runs(build)
        assert configs() == edited
        assert operate("ferrokeeper get /kept").strip() == str(writes)
        operate(f"ferrokeeper set /kept {writes + 1}")

    # A new volume is empty, and belongs to root.
    last = members[-1]
    last.shell(f"systemctl stop ferrokeeper; rm -r {DATA}; mkdir {DATA}")
    operator.shell(f". /session\n{replace_disk()}", input="yes\n")
    assert operate("ferrokeeper cli --server zk3:2181 --quiet get /kept").strip() == "2"
    assert last.output("find", DATA, "!", "-user", "ferrokeeper") == ""
    operate("ferrokeeper cli --server zk3:2181 --quiet set /kept 3")
    edited = configs()  # A join may rewrite zoo.cfg.

    last.shell(commands("run-zkcleanupsh"))
    last.shell(commands(f"uninstall {kind}"))
    assert not last.is_running()
    assert last.output("find", "/usr/bin", "/usr/lib", "/usr/share", "-maxdepth", 3, "-name", "*ferrokeeper*") == ""
    assert list(last.path(f"{DATA}/version-2").glob("log.*"))
    suffix = ".rpmsave" if kind == "rpm" else ""
    assert [last.path(config + suffix).read_text() for config in CONFIGS] == edited[-len(CONFIGS) :]


@pytest.mark.parametrize("kind", KINDS)
def test_has_what_the_handbook_names(sandbox, base_rpm, packages, kind):
    machine = Machine(sandbox, base_rpm).install_kind(kind, packages)
    pages = "".join(page.read_text() for page in PAGES if page != HANDBOOK / "changelog.md")
    named = set(re.findall(r"/(?:usr/(?:bin|lib|share|share/doc)|etc/default)/ferrokeeper[\w./-]*\w", pages))
    assert {"/usr/share/ferrokeeper/dashboard.json", "/usr/share/ferrokeeper/bin/zkCleanup.sh"} <= named
    missing = {path for path in named if not machine.path(path).exists()}
    assert missing == (set() if kind == "archive" else {"/usr/lib/ferrokeeper/uninstall"})

    units = set(re.findall(r"ferrokeeper[\w-]*\.(?:service|timer)", pages))
    assert "ferrokeeper-backup.timer" in units
    for unit in units:
        assert machine.path(f"/lib/systemd/system/{unit}").is_file()
    assert machine.path("/usr/lib/ferrokeeper/bin/java").samefile(machine.path("/usr/bin/ferrokeeper"))
    owners = machine.output("stat", "--format=%U:%a", DATA, "/etc/ferrokeeper", *CONFIGS).split()
    assert owners == ["ferrokeeper:750", "ferrokeeper:755", "root:644", "root:644", "root:600"]
    if kind == "rpm":
        machine.run("rpm", "--verify", "ferrokeeper")


def test_archive_does_not_overwrite_a_package(sandbox, base_rpm, packages, older_packages):
    machine = Machine(sandbox, base_rpm).install_kind("rpm", packages)
    with pytest.raises(AssertionError, match="is not from an archive"):
        machine.install_kind("archive", older_packages)
    machine.run("rpm", "--verify", "ferrokeeper")


def test_unpacked_archive_serves_without_root(sandbox, base_rpm, packages, older_packages):
    machine = Machine(sandbox, base_rpm, 1)
    as_user = lambda script: machine.run("runuser", "--login", "login", "--command", f"set -e\n{script}").stdout
    cli = "ferrokeeper/bin/zkCli.sh -waitforconnection -server 127.0.0.1:2181 --quiet"

    def follow(name, build):
        as_user("rm -f *.tar.gz")
        shutil.copy(build.file("archive"), machine.path("/home/login"))
        as_user(commands(name))
        eventually("the server to serve", lambda: "Mode:" in as_user("ferrokeeper/bin/zkServer.sh status || true"))
        machine.assert_runs(build, "/home/login/ferrokeeper/data/zookeeper_server.pid")

    follow("run-from-the-unpacked-archive archive", older_packages)
    as_user(f"{cli} create /kept value; ferrokeeper/bin/zkCleanup.sh -n 3")
    for build in (packages, older_packages):
        follow("run-from-the-unpacked-archive archive upgrade", build)
        assert as_user(f"{cli} get /kept").strip() == "value"
    assert "setup/install" in as_user("cat ferrokeeper/INSTALL.md")
