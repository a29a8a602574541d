"""Runs, verbatim, every code block of the README and the handbook that is marked `sh run`.

Each example has a network namespace of its own, so the ports that it names are free. See example.sh for what else an
example can rely on.
"""

import os
import re
from pathlib import Path

import pytest

from harness.needs import UNSHARE
from harness.project import FERROKEEPER, ROOT


def examples():
    for page in [ROOT / "README.md", *sorted(ROOT.glob("src/handbook/*.md"))]:
        text = page.read_text()
        for block in re.finditer(r"^```sh run(.*?)\n(.*?)^```", text, re.M | re.S):
            state, script = block[1].strip(), block[2]
            line = text.count("\n", 0, block.start()) + 1
            needs = [pytest.mark.openssl] if "openssl" in script else []
            yield pytest.param(state, script, id=f"{page.name}:{line}", marks=needs)


@pytest.mark.namespaces
@pytest.mark.parametrize(("state", "script"), list(examples()))
def test_example(sandbox, state, script):
    (sandbox.path / "example").write_text(script)
    programs = sandbox.directory("bin")
    (programs / "ferrokeeper").symlink_to(FERROKEEPER)
    env = sandbox.launcher_environment() | {"SERVER": "ferrokeeper", "PATH": f"{programs}:{os.environ['PATH']}"}
    sandbox.run([*UNSHARE, Path(__file__).with_name("example.sh"), state], env=env)
