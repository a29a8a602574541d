"""One scenario in every environment that the handbook names."""

import re
import sys

import pytest

from harness.needs import UNSHARE
from harness.project import ROOT, TESTS
from operations.machines.environments import ENVIRONMENTS, WITH_LOOPBACK


def case(name):
    marks = [getattr(pytest.mark, need) for need in ENVIRONMENTS[name].needs]
    return pytest.param(name, marks=marks, id=re.sub(r"\W+", "-", name))


@pytest.mark.extended
@pytest.mark.namespaces
@pytest.mark.parametrize("name", [case(name) for name in ENVIRONMENTS])
def test_ensemble_keeps_its_data(sandbox, name):
    scenario = [*ENVIRONMENTS[name].runner, sys.executable, "-m", "operations.machines.scenario", name]
    directories = {"TMPDIR": sandbox.path, "XDG_RUNTIME_DIR": sandbox.path}
    sandbox.run([*UNSHARE, *WITH_LOOPBACK, *scenario], cwd=TESTS, env=directories)


def test_handbook_lists_these_environments():
    page = (ROOT / "src/handbook/requirements.md").read_text()
    rows = page.partition("| Environment |")[2].partition("\n\n")[0].splitlines()[2:]
    assert [row.split("|")[1].strip() for row in rows] == list(ENVIRONMENTS)
