import pytest

from operations.cli.shells import Shell


@pytest.fixture(scope="module")
def server(module_sandbox):
    """The server of a module. Each test deletes the znodes that it creates."""
    return module_sandbox.server({"extendedTypesEnabled": "true"})


@pytest.fixture
def cli(sandbox, server):
    return Shell(sandbox, server.connect_string)
