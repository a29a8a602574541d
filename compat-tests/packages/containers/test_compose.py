"""Runs the README's and the handbook's commands for docker/compose.yaml and the Dockerfile, with a current Compose."""

import contextlib
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from harness import conda
from harness.preload import preload_library
from harness.project import ROOT, TESTS, cached
from harness.sandbox import Sandbox
from operations.handbook.pages import HANDBOOK, blocks
from packages.docker import POLL_INTERVAL, Container, Docker, spawn_engine

pytestmark = [pytest.mark.docker, pytest.mark.root, pytest.mark.micromamba, pytest.mark.slow]

# Debian 12 has only Compose 1, which test_image.py uses.
BUILDX_VERSION = "0.34.1"
CONDA_PACKAGES = ("docker-compose=5.5.1", f"docker-buildx={BUILDX_VERSION}")
# conda-forge's Buildx reports the version 0.0.0, which Compose refuses.
BUILDX_WRAPPER = f"""#!/bin/sh
[ "$1" = docker-cli-plugin-metadata ] || exec "$0.real" "$@"
"$0.real" "$@" | sed s/0.0.0+unknown/{BUILDX_VERSION}/
"""
PAGE = HANDBOOK / "containers.md"
COMPOSE = "docker compose -f docker/compose.yaml"
HOSTS = ("zoo1", "zoo2", "zoo3")
BUILD_MEMORY_MIB = 4096
HANGS_AFTER_S = 9000

# Holds a lock until its input ends.
LOCK_HOLDER = """
import sys
from kazoo.client import KazooClient

retry = {"max_tries": -1, "max_delay": 0.5}
zk = KazooClient(sys.argv[1], timeout=40, connection_retry=retry, command_retry=retry)
zk.start(timeout=None)
lock = zk.Lock("/lock", "holder")
print(lock.acquire(), flush=True)
sys.stdin.read()
zk.retry(zk.sync, "/")
print(zk.retry(lock.contenders), zk.retry(zk.get, "/hello")[0])
"""
SERVE_FROM_THE_ARCHIVE = """
sed "s|^dataDir=.*|dataDir=$PWD/data|" conf/zoo_sample.cfg > conf/zoo.cfg
bin/zkServer.sh start
trap 'bin/zkServer.sh stop' EXIT
bin/zkCli.sh -waitforconnection create /hello
bin/zkServer.sh status
"""


class Machine(Docker):
    """A reader's machine: a fresh clone, and an engine without images.

    Commands run in the engine's own network namespace, so the pages' ports are free, and nothing can be pulled.
    """

    def __init__(self, sandbox):
        host, self.engine = spawn_engine(sandbox, ["unshare", "--net"])
        config = sandbox.directory("config")
        plugins = cached("compose", (CONDA_PACKAGES, BUILDX_WRAPPER), install_plugins)
        (config / "cli-plugins").symlink_to(plugins / "env/bin")
        super().__init__(sandbox, {"DOCKER_HOST": host, "DOCKER_CONFIG": config, "DOCKER_BUILDKIT": 1})
        self.clone = checkout_as_on_windows(sandbox)
        self.enter = ["nsenter", f"--target={self.engine.pid}", "--net"]
        self.shell("ip link set lo up")

    def shell(self, script):
        command = [*self.enter, "bash", "-ec", script]
        return self.run(command, cwd=self.clone, stderr=subprocess.STDOUT, patience=HANGS_AFTER_S).stdout

    def member(self, host):
        return Container(self, self.shell(f"{COMPOSE} ps --all --quiet {host}").strip())


def install_plugins(directory):
    conda.install(directory, *CONDA_PACKAGES)
    buildx = directory / "env/bin/docker-buildx"
    buildx.rename(f"{buildx}.real")
    buildx.write_text(BUILDX_WRAPPER)
    buildx.chmod(0o755)


def checkout_as_on_windows(sandbox):
    """Copies the files that Git does not ignore: without executable bits and links, and with CRLF where Git allows."""
    clone = sandbox.directory("clone")
    sandbox.run(["git", "init", clone])
    git = ["git", f"--git-dir={clone}/.git", "-c", "core.fileMode=false", "-c", "core.symlinks=false"]
    sandbox.run([*git, f"--work-tree={ROOT}", "add", "--all"], cwd=ROOT)
    sandbox.run([*git, "-c", "core.autocrlf=true", "checkout-index", "--all"], cwd=clone)
    return clone


@pytest.fixture
def machine():
    # The name of a test would make the paths of the engine's sockets too long.
    with Sandbox("compose") as sandbox:
        yield Machine(sandbox).watch_exits()


def test_pages_with_a_prebuilt_image(machine):
    machine.build_image()
    follow_the_handbook(machine)

    readme = list(blocks(ROOT / "README.md"))
    commands = [block.code for block in readme if block.code.startswith("docker compose")]
    assert commands
    machine.shell("".join(commands))
    kazoo = next(block.code for block in readme if block.info[:1] == ["python"])
    machine.run([*machine.enter, sys.executable, "-c", kazoo])

    sections = ("write-and-read-a-znode", "delete-it-and-get-it-back")
    create, delete, restore = (block.code for block in readme if block.section in sections)
    member = machine.member("zoo1")
    [zxid] = re.findall(r"zxid (\w+) create /hello", member.exec("bash", "-ec", create + delete))
    assert member.exec("bash", "-ec", restore.replace("0x2", zxid)).endswith("world")


def test_another_image_is_never_built(machine):
    assert re.search(r"target stage .?zookeeper", machine.shell(f"! IMAGE=zookeeper {COMPOSE} up --wait"))


@pytest.mark.release
@pytest.mark.debootstrap
@pytest.mark.go
@pytest.mark.timeout(HANGS_AFTER_S)
def test_build_from_the_sources(machine, record_property):
    machine.run([TESTS / "packages/containers/rust-image", "stand-in", debian(), preload_library("cores")])
    machine.environment["BUILDER"] = "stand-in"

    output, peak_mib = with_peak_memory(machine, f"{COMPOSE} up --wait")
    record_property("image_build_mib", peak_mib)
    assert "rocksdb-unity" in compiled(output)
    assert len(set(re.findall(r"(#\d+) exporting to image", output))) == 1
    assert "Pulling" not in output
    # The lower bound shows that the compilers were counted.
    assert 512 < peak_mib < BUILD_MEMORY_MIB

    # The edit looks older than the build, as in a second clone.
    machine.shell("cd src/ferrokeeper/src; echo An edit. >> help.txt; touch --date=2000-01-01 help.txt")
    assert compiled(machine.shell(f"{COMPOSE} up --wait --build")) == {"ferrokeeper"}
    for host in HOSTS:
        assert "An edit." in machine.member(host).exec("ferrokeeper", "--help")

    follow_the_handbook(machine)
    [build] = code("build-the-image")
    machine.shell(build.replace("docker build", "docker build --build-arg BUILDER"))
    assert "/var/lib" not in machine("inspect", "--format={{.Config.Volumes}}", "ferrokeeper:latest-plain")


@pytest.mark.release
@pytest.mark.debootstrap
@pytest.mark.go
@pytest.mark.timeout(HANGS_AFTER_S)
def test_packages_from_one_command(machine, record_property):
    """The stand-ins have the names of the official images, so the handbook's command runs as it is."""
    images = dict(re.findall(r"^ARG (\w+)=(.*)", (ROOT / "docker/Dockerfile").read_text(), re.M))
    machine.run([TESTS / "packages/containers/rust-image", images["BUILDER"], debian(), preload_library("cores")])
    root = machine.sandbox.directory("micromamba")
    machine.shell(f'install -D "$(command -v micromamba)" {root}/bin/micromamba')
    machine.shell(f"tar --create --directory {root} bin | docker import - {images['MICROMAMBA']}")
    machine.shell(f'mkdir -p {root}/usr/local; cp --recursive --dereference "$(go env GOROOT)" {root}/usr/local/go')
    machine.shell(f"tar --create --directory {root} usr | docker import - {images['GOLANG']}")

    [command] = [block.code for block in blocks(HANDBOOK / "install.md") if block.section == "build-the-packages"]
    _, peak_mib = with_peak_memory(machine, command)
    record_property("packages_build_mib", peak_mib)

    packages = machine.clone / "target/packages"
    assert sorted(file.suffix for file in packages.iterdir()) == ["", ".deb", ".gz", ".rpm"]
    machine.shell(f"cd {packages}; sha256sum --check SHA256SUMS; tar -xf *.tar.gz; dpkg-deb --extract *.deb deb")
    [program] = packages.glob("*/bin/ferrokeeper")
    assert program.read_bytes() == (packages / "deb/usr/bin/ferrokeeper").read_bytes()
    assert "libc6 (>= 2.28)" in machine.shell(f"dpkg-deb --field {packages}/*.deb Depends")
    assert "Mode: standalone" in machine.shell(f"cd {program.parents[1]}\n{SERVE_FROM_THE_ARCHIVE}")
    assert 512 < peak_mib < BUILD_MEMORY_MIB


def follow_the_handbook(machine):
    [start] = code("start-three-members")
    assert "Created /hello" in machine.shell(start)
    dashboards = re.findall(r"http://127\S+", PAGE.read_text())
    for host, url in zip(HOSTS, dashboards, strict=True):
        assert "<title>Ferrokeeper" in machine.shell(f"curl --fail --silent --location {url}")
        assert set(re.findall(r"-> (.*):", machine("port", machine.member(host)))) == {"127.0.0.1"}

    attach, networks = code("attach-an-application")
    assert "world" in machine.shell(attach)
    application = machine.sandbox.directory("application") / "compose.yaml"
    application.write_text("services: {shell: {image: ferrokeeper}}\n" + networks)
    assert "world" in machine.shell(f"docker compose -f {application} run --rm shell zkCli.sh -server zoo1 get /hello")

    [connect_string] = re.findall(r"`(127[\d.:]+,.*?)`", PAGE.read_text())
    command = [*machine.enter, sys.executable, "-c", LOCK_HOLDER, connect_string]
    holder = machine.sandbox.spawn(command, log="holder", stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert holder.stdout.readline() == "True\n"

    find, kill, restart = code("kill-the-leader")
    [leader] = re.findall(r"(zoo\d)\S* +leader", machine.shell(find))
    names = {"zoo3": leader, "zoo1": next(host for host in HOSTS if host != leader)}
    adapted = lambda script: re.sub(r"zoo\d", lambda found: names[found[0]], script)
    machine.shell(adapted(kill))
    assert holder.communicate()[0] == "['holder'] b'again'\n"
    assert not machine.member(leader).state()["Running"]
    machine.shell(adapted(restart))
    assert "again" in machine.member(leader).exec("zkCli.sh", "get", "/hello")

    [remove] = code("remove-the-members")
    machine.shell(remove)
    assert machine("ps", "--all", "--quiet") == ""
    assert "docker_data" not in machine("volume", "ls")


def code(section):
    return [block.code for block in blocks(PAGE) if block.section == section]


def compiled(output):
    return set(re.findall(r"Compiling (\S+) v", output))


def debian():
    """The root directory of a minimal Debian 12, with only the packages that the Dockerfile installs."""
    [packages] = re.findall(r"--no-install-recommends (.*)", (ROOT / "docker/Dockerfile").read_text())

    def install(directory):
        options = ["--variant=minbase", f"--include={','.join(packages.split())}"]
        subprocess.run(["unshare", "--mount", "debootstrap", *options, "bookworm", directory / "root"], check=True)

    return cached("debootstrap", packages, install) / "root"


def with_peak_memory(machine, script):
    """Runs a script. Returns its output, and the most MiB that the engine and its builds used in any sample."""
    peak_kib = 0
    with ThreadPoolExecutor() as pool:
        output = pool.submit(machine.shell, script)
        while wait([output], POLL_INTERVAL).not_done:
            peak_kib = max(peak_kib, anonymous_kib(machine.engine.pid))
    return output.result(), peak_kib // 1024


def anonymous_kib(root_pid):
    """The memory of a process and its descendants, without the page cache, which the kernel can reclaim."""
    processes = {}
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            fields = re.findall(rb"^(PPid|RssAnon|RssShmem|VmSwap):\s+(\d+)", (path / "status").read_bytes(), re.M)
            parent, *sizes = (int(value) for _, value in fields)
            processes[int(path.name)] = parent, sum(sizes)

    def total(pid):
        return processes[pid][1] + sum(total(child) for child, (parent, _) in processes.items() if parent == pid)

    return total(root_pid)
