import json
from collections.abc import Callable

import pytest

from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.server import Server
from harness.types import Completed, Json, Word
from harness.waiting import eventually


@pytest.fixture
def tool(sandbox: Sandbox) -> Callable[..., Completed]:
    def run_until(condition: Callable[[Completed], object], server: Server | str, *arguments: Word) -> Completed:
        """Repeats a command until the condition holds. A busy machine may let any single attempt time out."""
        address = server if isinstance(server, str) else server.connect_string
        command, last = [FERROKEEPER, *arguments, "--server", address], None

        def attempt() -> Completed | None:
            nonlocal last
            last = sandbox.run(command, check=False)
            return last if condition(last) else None

        return eventually(lambda: f"another result than {last}", attempt, interval=0.2)

    return run_until


@pytest.fixture
def ask(tool: Callable[..., Completed]) -> Callable[..., Json]:
    def answer(
        server: Server | str, *arguments: Word, until: Callable[[Json], object] = lambda answer: not answer["warnings"]
    ) -> Json:
        is_ready = lambda done: done.returncode == 0 and until(json.loads(done.stdout))
        return json.loads(tool(is_ready, server, *arguments, "--output", "json").stdout)

    return answer
