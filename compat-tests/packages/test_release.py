"""The files that docker/release makes. Each is unpacked into a root directory without other files, and serves there.

RELEASE names a directory with such files. Without that the tests build them, in 30 to 50 minutes on two cores.
"""

import os
import platform
import re
import signal
import subprocess
from hashlib import sha256
from pathlib import Path

import pytest

from harness import conda
from harness.ports import free_port
from harness.preload import panicking
from harness.project import ROOT, TARGET
from harness.waiting import eventually
from packages.docker import POLL_INTERVAL, Docker
from packages.installed import InstalledServer, assert_reads_its_write

# These tests call cargo, and wait while another test's cargo locks the target directory.
pytestmark = [pytest.mark.release, pytest.mark.slow, pytest.mark.timeout(9000)]


@pytest.mark.xdist_group("cargo")
def test_links_with_gnu_ld(sandbox):
    """The default linker on x86-64 accepts libraries in any order. GNU ld, the default on aarch64, does not."""
    binary = sandbox.path / "ferrokeeper"
    cargo = ["cargo", "rustc", "--quiet", "--release", "--locked", "--package=ferrokeeper", "--bin=ferrokeeper"]
    rustc = ["--emit", f"link={binary}", "-C", "link-arg=-fuse-ld=bfd"]
    sandbox.run([*cargo, "--", *rustc], cwd=ROOT, env={"CARGO_TARGET_DIR": TARGET})
    sandbox.run([binary, "--version"])


class Release:
    def __init__(self, docker):
        if directory := os.environ.get("RELEASE"):
            self.directory = Path(directory)
            self.image = f"ferrokeeper:{self.file('*.deb').name.split('_')[1]}"
        else:
            self.directory = docker.sandbox.directory("release")
            self.image = docker.tag("release")
            variables = {"IMAGE": self.image, "CARGO_TARGET_DIR": TARGET}
            docker.run([ROOT / "docker/release", self.directory], env=variables, patience=None)

    def file(self, pattern):
        [file] = self.directory.glob(pattern)
        return file


@pytest.fixture(scope="module")
def release(module_sandbox, docker_environment):
    return Release(Docker(module_sandbox, docker_environment))


@pytest.fixture
def root(sandbox, release):
    """A root directory with only the C library against which the release was linked."""
    root = sandbox.directory("root")
    pinned = sandbox.run([ROOT / "docker/sysroot", platform.machine()], env={"CARGO_TARGET_DIR": TARGET}).stdout.strip()
    copy_c_library(sandbox, Path(pinned), root)
    return root


def copy_c_library(sandbox, prefix, root):
    sandbox.run(["cp", "--recursive", "--dereference", *prefix.glob("*/sysroot/lib*"), root])


def unpack_rpm(sandbox, release, root):
    sandbox.run(["sh", "-c", 'rpm2archive - < "$0" | tar -xz', release.file("ferrokeeper-*.rpm")], cwd=root)


def unpack_archive(sandbox, release, root):
    archive = release.file("ferrokeeper-*-linux-*.tar.gz")
    sandbox.run(["tar", "--extract", "--file", archive, "--strip-components=1", "--directory", root])


def assert_has_notices(directory):
    for name in ("NOTICES.txt", "sbom.cdx.json"):
        assert "RocksDB" in (directory / name).read_text()
        assert "sysroot_linux" in (directory / name).read_text()
    assert (directory / "NOTICES-rust.html").exists()


def assert_serves(sandbox, root, program, config):
    """Both the server and the client run inside the root directory."""
    (root / "var/lib/ferrokeeper").mkdir(parents=True, exist_ok=True)
    server = sandbox.server(
        kind="ferrokeeper",
        cls=InstalledServer,
        command_line=["chroot", root, program, "server", f"/{config}"],
        config=root / config,
    )
    in_root = lambda *command: sandbox.run(["chroot", root, *command]).stdout
    assert_reads_its_write(in_root, program, "cli", "-server", server.connect_string)
    assert server.stop() == 0


@pytest.mark.docker
@pytest.mark.dist
@pytest.mark.openssl
@pytest.mark.rpm
@pytest.mark.xdist_group("docker")
class TestRelease:
    def test_checksums(self, sandbox, release):
        has_profile_data = platform.machine() == "x86_64"
        assert len(release.file("SHA256SUMS").read_text().splitlines()) == 5 + has_profile_data
        sandbox.run(["sha256sum", "--check", "SHA256SUMS"], cwd=release.directory)

    @pytest.mark.root
    def test_version_names_the_commit(self, sandbox, release, root):
        unpack_archive(sandbox, release, root)
        version = sandbox.run(["chroot", root, "/bin/ferrokeeper", "--version"]).stdout.strip()
        if (ROOT / ".git").exists():
            [commit] = re.findall(r" \(([0-9a-f]+).*, 20\d\d-\d\d-\d\d\)$", version)
            sandbox.run(["git", "merge-base", "--is-ancestor", commit, "HEAD"], cwd=ROOT)
        else:
            assert re.match(r"\S+ \d+\.\d+\.\d+", version)

    def test_all_files_have_one_program_without_paths_of_this_machine(self, sandbox, docker, release):
        root = sandbox.directory("root")
        unpack_archive(sandbox, release, root)
        sandbox.run(["dpkg-deb", "--extract", release.file("ferrokeeper_*.deb"), root])
        sandbox.run(["cmp", root / "bin/ferrokeeper", root / "usr/bin/ferrokeeper"])
        program = (root / "bin/ferrokeeper").read_bytes()
        unpack_rpm(sandbox, release, rpm := sandbox.directory("rpm"))
        sandbox.run(["cmp", root / "bin/ferrokeeper", rpm / "usr/bin/ferrokeeper"])
        docker("load", "--quiet", "--input", release.file("ferrokeeper-*-image-*.tar.gz"))
        options = ["--rm", "--network=none", "--entrypoint=sha256sum"]
        assert docker("run", *options, release.image, "/usr/bin/ferrokeeper").split()[0] == sha256(program).hexdigest()
        sandbox.run(["objcopy", "--decompress-debug-sections", root / "bin/ferrokeeper", "expanded"])
        expanded = (sandbox.path / "expanded").read_bytes()
        paths = (f"{ROOT}/src/", f"\0{ROOT}\0", f"{TARGET}/", "/registry/src/")
        assert [path for path in paths if path.encode() in expanded] == []

    def test_backtrace_of_a_panic_names_source_lines(self, sandbox, release):
        home = sandbox.directory("home")
        unpack_archive(sandbox, release, home)
        # Not through the sandbox, which would fail the test for the panic.
        command = [home / "bin/ferrokeeper", "status", "127.0.0.1:1"]
        done = subprocess.run(command, env=panicking(home), cwd=home, capture_output=True, text=True)
        assert done.returncode == -signal.SIGABRT, done.stderr
        frames = re.findall(r"^ +at (?:\./)*(src/\S+\.rs):(\d+)", done.stderr, re.M)
        lines = [(ROOT / file).read_text().splitlines()[int(number) - 1] for file, number in frames]
        for call in ("tools::run(", "close_sessions_at("):
            assert any(call in line for line in lines), done.stderr

    @pytest.mark.root
    def test_archive_serves(self, sandbox, release, root):
        unpack_archive(sandbox, release, root)
        assert_has_notices(root)
        assert_serves(sandbox, root, "/bin/ferrokeeper", "conf/zoo_sample.cfg")

    def test_archive_has_the_pictures_of_its_readme(self, sandbox, release):
        home = sandbox.directory("home")
        unpack_archive(sandbox, release, home)
        pictures = re.findall(r"[\w/-]+\.(?:svg|png)", (home / "README.md").read_text())
        assert pictures
        assert [picture for picture in pictures if not (home / picture).is_file()] == []

    def test_scripts_of_the_archive_need_no_variables(self, sandbox, release):
        home, port = sandbox.directory("any where"), free_port()
        unpack_archive(sandbox, release, home)
        sample = (home / "conf/zoo_sample.cfg").read_text()
        (home / "conf/zoo.cfg").write_text(f"{sample}dataDir={home}/data\nclientPort={port}\n")
        run = lambda script, *arguments: sandbox.run(["env", "-i", home / "bin" / script, *arguments]).stdout
        run("zkServer.sh", "start")
        assert_reads_its_write(run, "zkCli.sh", "-waitforconnection", "-server", f"127.0.0.1:{port}")
        assert "Mode: standalone" in run("zkServer.sh", "status")
        run("zkServer.sh", "stop")
        [log] = home.glob("logs/*.out")
        assert "Exiting normally" in log.read_text()
        assert (home / "bin/java").samefile(home / "bin/ferrokeeper")

    @pytest.mark.root
    def test_debian_package_serves(self, sandbox, release, root):
        sandbox.run(["dpkg-deb", "--extract", release.file("ferrokeeper_*.deb"), root])
        assert_has_notices(root / "usr/share/doc/ferrokeeper")
        assert_serves(sandbox, root, "/usr/bin/ferrokeeper", "etc/ferrokeeper/zoo.cfg")

    @pytest.mark.root
    @pytest.mark.parametrize("glibc", ["2.28", "2.34"], ids=["rhel8", "rhel9"])
    def test_rpm_serves(self, sandbox, release, glibc):
        """conda-forge takes these C libraries from AlmaLinux."""
        root = sandbox.directory("root")
        package = {"x86_64": "sysroot_linux-64", "aarch64": "sysroot_linux-aarch64"}[platform.machine()]
        copy_c_library(sandbox, conda.programs(f"glibc-{glibc}", f"{package}={glibc}").parent, root)
        assert f"version {glibc}" in sandbox.run(["chroot", root, "/lib64/libc.so.6"]).stdout
        unpack_rpm(sandbox, release, root)
        assert_has_notices(root / "usr/share/doc/ferrokeeper")
        assert_serves(sandbox, root, "/usr/bin/ferrokeeper", "etc/ferrokeeper/zoo.cfg")

    def test_image_serves(self, docker, release):
        docker("image", "rm", "--force", release.image)
        docker("load", "--quiet", "--input", release.file("ferrokeeper-*-image-*.tar.gz"))
        container = docker.start(release.image, "--network=none")
        eventually("the container to serve", container.mode, interval=POLL_INTERVAL)
        assert_reads_its_write(container.exec, "ferrokeeper", "cli")
        assert "apt-get source busybox=" in container.exec("cat", "/usr/share/doc/ferrokeeper/NOTICES.txt")
