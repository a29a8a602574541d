"""The licences and sources of our dependencies, and the workflows."""

import re
import tomllib

import pytest

from harness import conda
from harness.project import ROOT

pytestmark = pytest.mark.micromamba

# Debian has neither.
CONDA_PACKAGES = ("cargo-deny", "actionlint")


def tool(name):
    return conda.programs("publishing", *CONDA_PACKAGES) / name


def test_cargo_deny(sandbox):
    """Leaves out the advisories: their database changes daily, and needs the network."""
    sandbox.run([tool("cargo-deny"), "--locked", "check", "licenses", "sources", "bans"], cwd=ROOT)


def test_actionlint(sandbox):
    workflows = sorted(ROOT.glob(".github/workflows/*.yml"))
    assert workflows
    sandbox.run([tool("actionlint"), *workflows], cwd=ROOT)


def test_workflows_pin_one_toolchain_and_check_the_oldest(sandbox):
    oldest = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["rust-version"]
    assert f"{oldest} or newer" in (ROOT / "README.md").read_text()
    images = sandbox.run([ROOT / ".ci/rust-images"]).stdout
    assert re.fullmatch(rf"pinned=rust:1\.\d+\.\d+-bookworm\noldest=rust:{oldest}\.0-bookworm\n", images)
    assert [path.name for path in ROOT.glob(".github/**/*.yml") if re.search(r"rust:\S", path.read_text())] == []
