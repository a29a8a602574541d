"""Every client keeps its session while the session key is turned on, replaced and turned off.

That works only if the client adopts the password of each reconnect. Each holder in this directory takes the server's address,
creates the ephemeral znode /held, and keeps writing to it.
"""

import re
import sys
from pathlib import Path

import pytest

from ensemble.java_client import curator_classpath
from harness.java import TEST_JVM
from harness.node import node_modules
from harness.project import FERROKEEPER, ROOT, TARGET
from harness.waiting import eventually
from security.session_keys import ZOOKEEPER, key_file, keys, phases

HERE = Path(__file__).parent


def java(_, library="java"):
    return ["java", *TEST_JVM, "-cp", curator_classpath(), HERE / "Holder.java", library]


def curator(sandbox):
    return java(sandbox, "curator")


def c(sandbox):
    sandbox.run(["cc", "-DTHREADED", "-o", "holder", HERE / "holder.c", "-lzookeeper_mt"])
    return [sandbox.path / "holder"]


def kazoo(_):
    return [sys.executable, HERE / "holder.py"]


def go(sandbox):
    sandbox.run(["go", "build", "-o", sandbox.path / "holder", HERE / "holder.go"], cwd=HERE.parent / "go")
    return [sandbox.path / "holder"]


def node(_):
    return ["env", f"NODE_PATH={node_modules(HERE.parent / 'node')}", "node", HERE / "holder.js"]


def rust(sandbox):
    command = ["cargo", "build", "--locked", "--package=compat-rust-client", "--features=suite", "--example=holder"]
    sandbox.run(command, cwd=ROOT, env={"CARGO_TARGET_DIR": TARGET})
    return [TARGET / "debug/examples/holder"]


def shell(_):
    commands = "echo create -e /held; while sleep 0.1; do echo set /held a; done"
    return ["sh", "-c", f'({commands}) | "{FERROKEEPER}" cli --server "$0"']


HOLDERS = {
    java: [pytest.mark.java],
    curator: [pytest.mark.java],
    c: [pytest.mark.c_client, pytest.mark.extended],
    kazoo: [pytest.mark.extended],
    go: [pytest.mark.go, pytest.mark.extended],
    node: [pytest.mark.node, pytest.mark.extended],
    rust: [pytest.mark.release, pytest.mark.xdist_group("cargo"), pytest.mark.timeout(1800)],
    shell: [pytest.mark.extended],
}


@pytest.mark.parametrize("holder", [pytest.param(holder, marks=marks) for holder, marks in HOLDERS.items()])
def test_client_keeps_its_session(sandbox, holder):
    server = sandbox.server(kind="ferrokeeper")
    sandbox.spawn([*holder(sandbox), server.connect_string], log="holder")

    def writing_session():
        assert "wrong password" not in server.log()
        return re.findall(r"sid=(\w+),lop=SETD", server.four_letter("cons"))

    def restart(settings):
        server.stop()
        server.edit(settings)
        server.start()

    session = eventually("the first write", writing_session)
    first, second = key_file(sandbox, "first"), key_file(sandbox, "second")
    for settings in phases(ZOOKEEPER, first, second, ZOOKEEPER):
        restart(settings)
        assert eventually(f"a write with {settings}", writing_session) == session

    # The control: a change without its phases.
    restart(keys(first))
    server.wait_log(f"wrong password for session {session[0]}")
