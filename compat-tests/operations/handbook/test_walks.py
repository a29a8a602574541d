"""Follows each walk-through from top to bottom, verbatim and in one shell, and compares the output with the page.

The commands are the blocks that are marked `sh walk`, or `sh walk fails` if the last command must fail. walk.sh provides
the machine.
"""

import os
import sys
from pathlib import Path

import pytest

from harness import java
from harness.needs import UNSHARE
from operations.handbook.pages import PAGES, blocks, save_programs

MARKS = {
    "rehearse-migration": [pytest.mark.slow, pytest.mark.zkserver_script, pytest.mark.tcpdump],
    "undo-deleteall": [pytest.mark.extended],
    "lost-majority": [pytest.mark.extended],
}


def walks():
    for page in PAGES:
        if any(block.info[:2] == ["sh", "walk"] for block in blocks(page)):
            yield pytest.param(page, id=page.stem, marks=MARKS[page.stem])


@pytest.mark.output
@pytest.mark.namespaces
@pytest.mark.procps
@pytest.mark.parametrize("page", list(walks()))
def test_walk(sandbox, operator_env, recorder, page):
    save_programs(page, "python", sandbox.directory("programs"))
    with open(sandbox.path / "walk", "w") as script:
        for block in blocks(page):
            if block.info[:2] == ["sh", "walk"]:
                script.write(recorder.script(page, block))
            elif block.info == ["python"]:
                script.write(f"save_program {block.code.split()[1]}\n")

    # The tests' own `python3` has Kazoo.
    path = os.pathsep.join([str(Path(sys.executable).parent), operator_env["PATH"]])
    env = operator_env | {"PATH": path, "JAVA_TOOL_OPTIONS": " ".join(java.SHORT_JVM), "no_proxy": "*"}
    sandbox.run([*UNSHARE, Path(__file__).with_name("walk.sh")], env=env, input="yes\n")
    recorder.compare()
