"""The README's quick start on a minimal Debian of another release, with its compilers and Java.

DEBIAN=unstable chooses that release instead of Debian 13. It changes every day, so no tier depends on it.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.project import ROOT
from operations.handbook.pages import blocks

pytestmark = [pytest.mark.release, pytest.mark.slow, pytest.mark.debootstrap, pytest.mark.timeout(9000)]

RELEASE = os.environ.get("DEBIAN", "trixie")
# The authorities that this machine's administrator has added, as for a proxy.
LOCAL_AUTHORITIES = "usr/local/share/ca-certificates"

# Runs the script $3 in the root directory $1, with the Rust toolchain $2 and the Python installation $4, and without
# this machine's variables. That Python may have been built to look for the authorities elsewhere. Through a link,
# it would make virtual environments that do not find its library.
ENTER = """
mount --rbind "$1" "$1"
mount --rbind /dev "$1/dev"
mount --rbind /sys "$1/sys"
mount --types proc proc "$1/proc"
mount --bind --read-only "$2" "$1/opt"
mount --bind --read-only "$4" "$1/srv"
echo '#!/bin/sh
exec /srv/bin/python3 "$@"' > "$1/usr/local/bin/python3"
chmod +x "$1/usr/local/bin/python3"
exec env --ignore-environment HOME=/root PATH=/opt/bin:/usr/local/bin:/usr/sbin:/usr/bin \\
  DEBIAN_FRONTEND=noninteractive SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt \\
  chroot "$1" env --chdir=/root/ferrokeeper bash -ec "$3"
"""


@pytest.fixture
def shell(sandbox):
    """Runs a script in a copy of the project, on a new system that has Rust, Python and Maven. Returns the output."""
    root = sandbox.directory("debian")
    if Path("/", LOCAL_AUTHORITIES).exists():
        shutil.copytree(Path("/", LOCAL_AUTHORITIES), root / LOCAL_AUTHORITIES)
    # rustup's installer needs these certificates too.
    sandbox.run(["unshare", "--mount", "debootstrap", "--variant=minbase", "--include=ca-certificates", RELEASE, root])
    shutil.copy("/etc/hosts", root / "etc")

    (root / "root/ferrokeeper").mkdir()
    copy = 'git ls-files -z | xargs -0 cp --no-dereference --parents --target-directory "$0"'
    sandbox.run(["sh", "-c", copy, root / "root/ferrokeeper"], cwd=ROOT)

    # Debian 13's Maven is too old.
    shutil.copytree(Path(shutil.which("mvn")).resolve().parents[1], root / "usr/local/maven")
    (root / "usr/bin/mvn").symlink_to("../local/maven/bin/mvn")

    toolchain = subprocess.check_output(["rustc", "--print", "sysroot"], text=True).strip()
    enter = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "sh", "-ec", ENTER, "sh", root, toolchain]
    return lambda script: sandbox.run([*enter, script, sys.base_prefix], patience=None).stdout


@pytest.mark.java
def test_quick_start_builds_and_passes_its_tests(shell):
    sections = ("quick-start", "run-the-tests")
    build, test = [block.code for block in blocks(ROOT / "README.md") if block.section in sections]

    # The default ports may be taken on this machine. The tests start servers on other ports.
    assert build.endswith("-- server\n")
    assert re.search(r"^ferrokeeper \d", shell(build.replace("-- server", "-- --version")), re.M)

    shell("apt-get install -y openjdk-25-jdk-headless")
    summary = shell(test).splitlines()[-1]
    assert re.search(r"\d+ passed", summary)
    assert "skipped" not in summary
