"""`ls`, `get`, `set`, `create`, `rm`, `stat` and `watch` against both servers, and what all commands have in common."""

import json
import signal
import subprocess

import pytest

from harness.project import FERROKEEPER
from harness.server import without_progress
from harness.waiting import PATIENCE, eventually

pytestmark = pytest.mark.xdist_group("cli-znodes")


class Commands:
    """Runs commands in a chroot of the test's own, with the options before the command."""

    def __init__(self, sandbox, server, chroot):
        self.sandbox, self.chroot = sandbox, chroot
        self.session = server.session()
        self.session.create(chroot)
        # A background job inherits an ignored SIGINT.
        self.prefix = ["env", "--default-signal=INT", FERROKEEPER, "--server", server.connect_string + chroot]

    def __call__(self, line, **options):
        done = self.sandbox.run([*self.prefix, *line.split()], **options)
        assert without_progress(done.stderr) == ""
        return done.stdout

    def json(self, line):
        return json.loads(self(f"{line} --output json"))

    def fails(self, line):
        done = self.sandbox.run([*self.prefix, *line.split()], check=False)
        assert done.stdout == "" and done.stderr
        return done.returncode

    def start(self, line, ready):
        """Returns the process once it has written `ready` to stderr."""
        name = line.replace("/", "")
        process = self.sandbox.spawn([*self.prefix, *line.split()], log=name, stdout=subprocess.PIPE, text=True)
        eventually(ready, lambda: ready in (self.sandbox.path / f"{name}.log").read_text())
        return process


@pytest.fixture(scope="module", params=["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def server(request, module_sandbox):
    return module_sandbox.server({}, request.param)


@pytest.fixture
def run(request, sandbox, server):
    return Commands(sandbox, server, f"/{request.node.originalname}")


def test_stdout_has_only_data(run):
    assert run("create -p /a/b one") == "/a/b\n"
    assert run.session.exists(f"{run.chroot}/a/b")
    assert run("create --sequential /a/ -", input="two\n") == "/a/0000000001\n"
    assert run("get /a/0000000001") == "two\n"
    assert run("set /a/b -1 --if-version 0") == ""
    assert run("get /a/b") == "-1"
    assert run("ls") == "a\n"
    assert run("ls /a") == "0000000001\nb\n"
    assert run("ls /a/b") == ""
    assert run("ls -r /a") == "/a\n/a/0000000001\n/a/b\n"
    assert "\ndataVersion = 1\n" in run("stat /a/b")
    assert run("rm /a/b") == ""
    assert run.json("rm -r /a") == {"deleted": 2}
    assert run.json("ls /") == {"path": "/", "children": []}


def test_binary_value_passes_through_pipes(run):
    value = bytes([0, 255, 27, 10])
    assert run.json("create /a") == {"created": "/a"}
    subprocess.run([*run.prefix, "set", "/a", "-"], input=value, check=True)
    assert subprocess.check_output([*run.prefix, "get", "/a"]) == value
    found = run.json("get /a")
    assert (found["dataBase64"], found["stat"]) == ("AP8bCg==", run.json("stat /a")["stat"])


def test_create_leaves_the_input_of_a_loop_alone(run):
    loop = 'while read -r path; do "$@" create "$path"; done'
    assert run.sandbox.run(["sh", "-c", loop, "sh", *run.prefix], input="/a\n/b\n").stdout == "/a\n/b\n"
    assert run("get /a") == ""


def test_exit_codes(run):
    run("create -p /a/secret --acl digest:bob:x:r")
    expected = {
        1: ["get /a/secret", "watch /a/secret"],
        2: ["get a", "create a", "set /a", "rm -r /"],
        3: ["get /b", "ls /b", "stat /b", "set /b x", "rm /b", "rm -r /b", "create /b/c"],
        4: ["create /a", "rm /a", "set /a x --if-version 7", "rm /a/secret --if-version 7"],
    }
    for code, lines in expected.items():
        assert {line: run.fails(line) for line in lines} == dict.fromkeys(lines, code)


def test_watch_streams_changes(run):
    watch = run.start("watch -r /", "watching /")
    once = run.start("watch /a --once --output json", "watching /a")
    run("create /a one")
    assert watch.stdout.readline() == "NodeCreated /a one\n"
    assert json.loads(once.communicate(timeout=PATIENCE)[0])["data"] == "one"
    assert once.returncode == 0
    run("set /a -", input="two\nlines")
    assert watch.stdout.readline() == "NodeDataChanged /a two\\nlines\n"
    run("rm /a")
    assert watch.stdout.readline() == "NodeDeleted /a\n"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["int", "term"])
def test_signal_closes_the_session(sandbox, server, number):
    run = Commands(sandbox, server, f"/{number.name}")
    holder = run.start("create --ephemeral /held x", "holding /held")
    assert run("ls") == "held\n"
    holder.send_signal(number)
    assert holder.wait(PATIENCE) == -number
    assert run("ls") == ""


def test_ctrl_c_closes_the_session_of_the_shell(run):
    shell = run.sandbox.spawn([*run.prefix, "cli"], stdin=subprocess.PIPE, text=True)
    print("create -e /held", file=shell.stdin, flush=True)
    eventually("the znode", lambda: run.session.exists(f"{run.chroot}/held"))
    shell.send_signal(signal.SIGINT)
    assert shell.wait(PATIENCE) == -signal.SIGINT
    assert run("ls") == ""


def test_bench_stays_in_the_chroot(run):
    run.sandbox.run([*run.prefix, *"bench get -c 1 --nodes 1 --ops 1 --warmup 0 --no-cleanup".split()])
    assert run("ls") == "zkload\n"
