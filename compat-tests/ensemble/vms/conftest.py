from collections.abc import Iterator

import pytest

from ensemble.vms.guest import private_network


@pytest.fixture
def network() -> Iterator[None]:
    """Puts the test into the guests' network. Whatever downloads files must be a fixture of a wider scope."""
    with private_network():
        yield
