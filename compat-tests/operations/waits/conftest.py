import json

import pytest

from harness.project import FERROKEEPER
from harness.waiting import eventually


@pytest.fixture
def tool(sandbox):
    def run_until(condition, server, *arguments):
        """Repeats a command until the condition holds. A busy machine may let any single attempt time out."""
        command, last = [FERROKEEPER, *arguments, "--server", getattr(server, "connect_string", server)], None

        def attempt():
            nonlocal last
            last = sandbox.run(command, check=False)
            return condition(last) and last

        return eventually(lambda: f"another result than {last}", attempt, interval=0.2)

    return run_until


@pytest.fixture
def ask(tool):
    def answer(server, *arguments, until=lambda answer: not answer["warnings"]):
        is_ready = lambda done: done.returncode == 0 and until(json.loads(done.stdout))
        return json.loads(tool(is_ready, server, *arguments, "--output", "json").stdout)

    return answer
