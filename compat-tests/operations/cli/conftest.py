import pytest

from harness.sandbox import Sandbox
from harness.server import Server
from operations.cli.shells import Shell


@pytest.fixture(scope="module")
def server(module_sandbox: Sandbox) -> Server:
    """The server of a module. Each test deletes the znodes that it creates."""
    return module_sandbox.server({"extendedTypesEnabled": "true"})


@pytest.fixture
def cli(sandbox: Sandbox, server: Server) -> Shell:
    return Shell(sandbox, server.connect_string)
