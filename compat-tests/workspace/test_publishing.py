"""The licences and sources of our dependencies, and the workflows."""

import subprocess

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
