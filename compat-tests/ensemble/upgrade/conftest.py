import filecmp

import pytest

from ensemble.upgrade.previous import Release, previous_release
from harness.project import FERROKEEPER


@pytest.fixture(scope="session")
def previous() -> Release:
    release = previous_release()
    assert not filecmp.cmp(release.binary, FERROKEEPER, shallow=False), "the previous release is the binary under test"
    return release
