"""Runs, verbatim, every code block of the README and the handbook that is marked `sh run`.

Each example has a network namespace of its own, so the ports that it names are free. See example.sh for what else an
example can rely on.
"""

from pathlib import Path

import pytest

from harness.needs import UNSHARE
from operations.handbook.pages import PAGES, blocks


def examples():
    for page in PAGES:
        for block in blocks(page):
            if block.info[:2] == ["sh", "run"]:
                needs = [pytest.mark.openssl] if "openssl" in block.code else []
                yield pytest.param(" ".join(block.info[2:]), block.code, id=f"{page.name}:{block.line}", marks=needs)


@pytest.mark.namespaces
@pytest.mark.parametrize(("state", "script"), list(examples()))
def test_example(sandbox, operator_env, state, script):
    (sandbox.path / "example").write_text(script)
    env = operator_env | {"TMPDIR": sandbox.path}
    sandbox.run([*UNSHARE, Path(__file__).with_name("example.sh"), state], env=env)
