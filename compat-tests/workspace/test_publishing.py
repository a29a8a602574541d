"""The licences and sources of our dependencies, and the workflows."""

import re
import subprocess
import tomllib

import pytest

from harness.project import ROOT, cached

pytestmark = pytest.mark.micromamba

# Debian has neither.
CONDA_PACKAGES = ("cargo-deny", "actionlint")


def tool(name):
    def install(directory):
        options = ["--yes", "--quiet", "--prefix", directory / "env", "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", *options, *CONDA_PACKAGES], check=True)

    return cached("publishing", CONDA_PACKAGES, install) / "env/bin" / name


def test_cargo_deny(sandbox):
    """Leaves out the advisories: their database changes daily, and needs the network."""
    sandbox.run([tool("cargo-deny"), "--locked", "check", "licenses", "sources", "bans"], cwd=ROOT)


def test_actionlint(sandbox):
    workflows = sorted(ROOT.glob(".github/workflows/*.yml"))
    assert workflows
    sandbox.run([tool("actionlint"), *workflows], cwd=ROOT)


def test_workflows_pin_one_toolchain_and_check_the_oldest():
    oldest = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["rust-version"]
    assert f"{oldest} or newer" in (ROOT / "README.md").read_text()
    workflows = "".join(path.read_text() for path in ROOT.glob(".github/workflows/*.yml"))
    versions = set(re.findall(r" rust:([^-\s]+)", workflows))
    assert f"{oldest}.0" in versions
    [pinned] = versions - {f"{oldest}.0"}
    assert re.fullmatch(r"1\.\d+\.\d+", pinned)
    assert f"BUILDER=rust:{pinned}-" in (ROOT / "docker/Dockerfile").read_text()
