"""`.ci/apt-install`, with the real apt-get on a package database of its own."""

import fcntl

import pytest

from harness.project import ROOT
from harness.waiting import eventually

pytestmark = pytest.mark.root

APT_INSTALL = ROOT / ".ci/apt-install"


@pytest.fixture
def environment(sandbox):
    """Points apt at a system without sources, on which the package `present` is installed."""
    for directory in ("etc/apt/apt.conf.d", "var/lib/dpkg", "var/lib/apt/lists", "var/cache/apt/archives"):
        (sandbox.path / directory).mkdir(parents=True)
    status = "Package: present\nStatus: install ok installed\nArchitecture: all\nVersion: 1\n"
    (sandbox.path / "var/lib/dpkg/status").write_text(status)
    (sandbox.path / "apt.conf").write_text(f'Dir "{sandbox.path}";\n')
    return {"APT_CONFIG": sandbox.path / "apt.conf"}


@pytest.mark.parametrize("lock", ["var/lib/dpkg/lock-frontend", "var/lib/apt/lists/lock"])
def test_waits_for_another_package_manager(sandbox, environment, lock):
    log = sandbox.path / "apt-install.log"
    with open(sandbox.path / lock, "w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        process = sandbox.spawn([APT_INSTALL, "present"], env=environment)
        eventually(log.read_text, lambda: f"waiting: Could not get lock {file.name}" in log.read_text())
    assert process.wait() == 0


def test_other_errors_end_the_installation(sandbox, environment):
    done = sandbox.run([APT_INSTALL, "absent"], env=environment, check=False)
    assert done.returncode == 1
    assert "Unable to locate package absent" in done.stderr
