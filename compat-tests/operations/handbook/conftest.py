import os
from collections.abc import Iterator

import pytest

from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.types import Word
from operations.handbook.output import Recorder


@pytest.fixture
def recorder(request: pytest.FixtureRequest, sandbox: Sandbox) -> Iterator[Recorder]:
    """Compares output with the pages. A test that has output to compare is marked `output`."""
    recorder = Recorder(sandbox, renews=request.config.getoption("renew_output"))
    yield recorder
    assert not recorder.records or request.node.get_closest_marker("output"), "--renew-output would miss this test"


@pytest.fixture
def operator_env(sandbox: Sandbox) -> dict[str, Word]:
    """An environment with `ferrokeeper` on the PATH."""
    programs = sandbox.directory("bin")
    (programs / "ferrokeeper").symlink_to(FERROKEEPER)
    return sandbox.launcher_environment() | {"SERVER": "ferrokeeper", "PATH": f"{programs}:{os.environ['PATH']}"}
