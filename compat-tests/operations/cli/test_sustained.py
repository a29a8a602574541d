"""`bench/compare --sustained` for a few seconds: every row yields its figures."""

import json
import sys

import pytest

from harness.project import FERROKEEPER, ROOT

pytestmark = [pytest.mark.go, pytest.mark.java, pytest.mark.extended]


def test_sustained(sandbox):
    options = "--sustained --quick --servers ferrokeeper --dir .".split()
    sandbox.run([sys.executable, ROOT / "bench/compare", *options], env={"FERROKEEPER": FERROKEEPER})
    rows = json.loads((sandbox.path / "quick-sustained/results.json").read_text())["rows"]
    watched, registry, steady, writes = (row["ferrokeeper"][0] for row in rows.values())
    assert watched["cpu_us_per_op"] > 0 and registry["cpu_us_per_op"] > 0
    assert max(steady["max_us_each_second"]) == pytest.approx(steady["max_us"], rel=0.01)
    assert writes["znodes"] > 5000 and writes["peak_disk_bytes"] > 0 and "disk" in writes["thread_percents"]
    assert (sandbox.path / "quick-sustained/latency.svg").exists()
