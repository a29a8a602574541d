"""docker/notices. test_release.py checks that the archive, the package and the image contain its files."""

import json
import shutil

import pytest

from harness.project import ROOT

pytestmark = pytest.mark.extended

NOTICES = ROOT / "docker/notices"


def generate(sandbox, *options, env=None):
    directory = sandbox.directory("notices")
    sandbox.run([NOTICES, directory, *options], env=env)
    components = json.loads((directory / "sbom.cdx.json").read_text())["components"]
    return {component["name"] for component in components}, (directory / "NOTICES.txt").read_text()


def test_covers_what_is_linked(sandbox):
    names, text = generate(sandbox)
    assert names >= {"RocksDB", "LZ4", "mimalloc", "AWS-LC", "rust-std", "tokio", "rustls", "libc6-dev"}
    assert not names & {"bindgen", "proptest", "bash"}
    for phrase in ("The LevelDB Authors", "xxHash", "Daan Leijen", "Tokio Contributors", "GCC RUNTIME LIBRARY"):
        assert phrase in text


@pytest.mark.micromamba
def test_covers_the_pinned_sysroot(sandbox):
    sysroot = sandbox.run([ROOT / "docker/sysroot", "x86_64"], env={"CARGO_TARGET_DIR": sandbox.path}).stdout.strip()
    names, _ = generate(sandbox, env={"LINKED_SYSROOT": sysroot})
    assert names >= {"sysroot_linux-64", "libgcc-devel_linux-64"}


def test_covers_the_programs_of_an_image(sandbox):
    image = sandbox.directory("image")
    (image / "bin").mkdir()
    shutil.copy("/bin/bash", image / "bin")
    names, text = generate(sandbox, "--image", image)
    assert "bash" in names
    assert "apt-get source bash=" in text
    assert "Version 3, 29 June 2007" in text


def test_refuses_a_program_of_unknown_origin(sandbox):
    image = sandbox.directory("image")
    shutil.copy("/bin/bash", image / "stranger")
    result = sandbox.run([NOTICES, sandbox.directory("notices"), "--image", image], check=False)
    assert result.returncode != 0
    assert "no Debian package owns /stranger" in result.stderr
