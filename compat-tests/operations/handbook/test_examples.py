"""Runs, verbatim, every code block of the README and the handbook that is marked `sh run`, and compares its output.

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
                marks = [pytest.mark.openssl] if "openssl" in block.code else []
                marks += [pytest.mark.output] if block.output else []
                yield pytest.param(page, block, id=f"{page.name}:{block.line}", marks=marks)


@pytest.mark.namespaces
@pytest.mark.parametrize(("page", "block"), list(examples()))
def test_example(sandbox, operator_env, recorder, page, block):
    (sandbox.path / "example").write_text(recorder.script(page, block))
    env = operator_env | {"TMPDIR": sandbox.path}
    sandbox.run([*UNSHARE, Path(__file__).with_name("example.sh"), " ".join(block.info[2:])], env=env)
    recorder.compare()
