import os

import pytest

from harness.project import FERROKEEPER


@pytest.fixture
def operator_env(sandbox):
    """An environment with `ferrokeeper` on the PATH."""
    programs = sandbox.directory("bin")
    (programs / "ferrokeeper").symlink_to(FERROKEEPER)
    return sandbox.launcher_environment() | {"SERVER": "ferrokeeper", "PATH": f"{programs}:{os.environ['PATH']}"}
