"""`bench/compare --cloud` for a few seconds: fio confirms the model, and a row yields its figures."""

import json
import sys

import pytest

from harness.project import FERROKEEPER, ROOT

pytestmark = [pytest.mark.volume_model, pytest.mark.java, pytest.mark.extended]


def test_cloud(sandbox):
    options = "--cloud --quick --servers ferrokeeper --only gp3/ensemble-100kB --dir .".split()
    sandbox.run([sys.executable, ROOT / "bench/compare", *options], env={"FERROKEEPER": FERROKEEPER})
    [row] = json.loads((sandbox.path / "quick-cloud/results.json").read_text())["rows"].values()
    [result] = row["ferrokeeper"]
    assert result["p50_us"] > result["fio"]["latency_us"] and result["written_per_write"] > 50_000
    assert result["cold_read_bytes"] > 3_000_000, "the tree comes from the volume"
    assert "fio writes" in (sandbox.path / "quick-cloud/README.md").read_text()
