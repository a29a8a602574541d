"""Formatting and lints of the dashboard's modules. Not in the standard tier, which must not need Node.

A failure shows Biome's command. To format the files, run that command in their directory with `--write`.
"""

from pathlib import Path

import pytest

from harness.node import node_modules
from harness.project import ROOT

pytestmark = pytest.mark.node

PAGE = ROOT / "src/admin/src/ports/admin_server/dashboard/page"


def test_biome(sandbox):
    biome = node_modules(Path(__file__).parent / "biome") / ".bin/biome"
    sandbox.run([biome, "check", "--error-on-warnings", "--colors=off"], cwd=PAGE)
