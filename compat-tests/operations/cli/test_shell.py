"""`ferrokeeper cli` in scripts: the output of Java's zkCli for the same commands, and the options that zkCli lacks."""

import json
import re
import select
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from harness.needs import UNSHARE
from harness.project import FERROKEEPER, TESTS
from harness.waiting import PATIENCE, eventually
from operations.cli.shells import Shell, shell_command

pytestmark = pytest.mark.xdist_group("cli-shell")

EMPTY_ROOT = ("[zookeeper]\n", 0)
OWN_OPTIONS = re.compile(r" \[(--limit n|--after name|-f file)\]|(?<=\[-t ttl\]) \[-p\]")
OWN_LINES = re.compile(r"\thelp \[command\]$| -f <file>  Read | -p +Create missing ")


@pytest.fixture
def zkcli(sandbox, server):
    return Shell(sandbox, server.connect_string, "java")


def normalize(output):
    """The lines of the output, and separately its watch events, which are asynchronous. Masks zxids, ids and times."""
    output = re.sub(r"0x[0-9a-f]+", "0xN", output)
    output = re.sub(r"time = .*", "time = T", output)
    output = re.sub(r"org\.apache\.commons\.cli\.\w+: ", "", output)
    lines, events = [], []
    for line in map(str.rstrip, output.splitlines()):
        if event := re.search(r"WatchedEvent.*", line):
            # Which session events are printed depends on when the process exits.
            if "type:None" not in line:
                events.append(re.sub(r"zxid: -?\d+", "zxid: N", event[0]))
        elif line.startswith("[/"):  # The order of getEphemerals is undefined.
            lines.append("[" + ", ".join(sorted(line[1:-1].split(", "))) + "]")
        elif line and line != "WATCHER::" and not line.startswith("SLF4J"):
            lines.append(line)
    return lines, sorted(events)


def assert_same(ours, javas):
    """Compares two results of a `Shell`. Our usage text has one more command, and more options."""
    lines, events = normalize(ours[0])
    lines = [OWN_OPTIONS.sub("", line) for line in lines if not OWN_LINES.match(line)]
    java_lines, java_events = normalize(javas[0])
    assert lines == java_lines
    assert events == java_events
    assert ours[1] == javas[1]


@pytest.mark.java
def test_script_matches_zkcli(cli, zkcli, server):
    script = Path(__file__).with_name("session.txt").read_text().replace("@SERVER@", server.connect_string)
    expected = zkcli(input=script)
    assert_same(cli(input=script), expected)


@pytest.mark.java
@pytest.mark.parametrize("command", ["ls /", "get /missing", "nonsense"])
def test_single_command_matches_zkcli(cli, zkcli, command):
    assert_same(cli(*command.split()), zkcli(*command.split()))


@pytest.mark.java
def test_znode_created_by_zkcli(cli, zkcli):
    assert "Created /one" in zkcli("create", "/one", "two words")[0]
    assert "Node already exists: /one" in cli("create", "/one", "two words")[0]
    assert_same(cli("get", "-s", "/one"), zkcli("get", "-s", "/one"))
    assert zkcli("-timeout", "5000", "delete", "/one")[1] == 0
    assert cli("-timeout", "5000", "delete", "/one")[1] == 1


def test_times_are_local(cli):
    assert "ctime = Thu Jan 01 01:00:00 CET 1970" in cli("stat", "/")[0]


def test_json_output(cli):
    def result(*arguments):
        done = cli.run("--output", "json", *arguments)
        assert (done.stderr, done.returncode, done.stdout.count("\n")) == ("", 0, 1)
        return json.loads(done.stdout)

    assert result("create", "/j", 'a"b\n') == {"created": "/j"}
    znode = result("get", "/j")
    assert (znode["data"], znode["stat"]["dataLength"]) == ('a"b\n', 4)
    cli("set", "-b", "/j", "/w==")
    assert result("get", "/j")["dataBase64"] == "/w=="
    assert result("ls", "/")["children"] == ["j", "zookeeper"]
    assert result("ls", "-R", "/j")["paths"] == ["/j"]
    for child in "cab":
        result("create", f"/j/{child}")
    page = result("ls", "--limit", "2", "/j")
    assert (page["children"], page["next"]) == (["a", "b"], "b")
    page = result("ls", "--limit", "2", "--after", page["next"], "/j")
    assert (page["children"], page["next"]) == (["c"], None)
    assert result("getAcl", "/j")["acl"] == [{"scheme": "world", "id": "anyone", "perms": "cdrwa"}]
    assert result("deleteall", "/j") == {"deleted": 4}


def test_create_with_parents(cli, server):
    session = server.session()
    assert cli("--quiet", "create", "/p/a/b", "x")[1] == 1
    assert cli("--quiet", "create", "-p", "/p/a/b", "x", "world:anyone:r")[1] == 0
    assert [session.get(path)[0] for path in ("/p", "/p/a", "/p/a/b")] == [b"", b"", b"x"]
    assert "Node already exists: /p/a/b" in cli("create", "-p", "/p/a/b")[0]
    # Needs no right at the ancestors that exist. Only the last znode is sequential.
    assert cli("setAcl", "/p", "world:anyone:rd")[1] == 0
    assert "Created /p/a/c/d/0000000000" in cli("create", "-p", "-s", "/p/a/c/d/")[0]
    assert "Insufficient permission : /p/x" in cli("create", "-p", "/p/x/y/z")[0]
    assert cli("deleteall", "/p")[1] == 0


def test_data_from_a_file_or_stdin(cli, sandbox, server):
    session, file = server.session(), sandbox.path / "data"
    file.write_bytes(bytes(range(256)))
    assert cli("create", "-f", file, "/f", "world:anyone:rwd")[1] == 0
    assert session.get("/f")[0] == bytes(range(256))
    assert ": drw" in cli("getAcl", "/f")[0]
    assert cli("set", "-b", "-f", "-", "/f", input="/w\n==\n")[1] == 0
    assert session.get("/f")[0] == b"\xff"
    assert cli("set", "-f", "-", "/f", input="two\nlines\n")[1] == 0
    assert cli("set", "-f", file, "/f", "also data")[1] == 1
    assert "missing: No such file" in cli("set", "-f", "missing", "/f")[0]
    assert "the commands come from stdin" in cli(input="set -f - /f\nls /\n")[0]
    assert session.get("/f")[0] == b"two\nlines\n"
    session.delete("/f")


def test_json_errors(cli):
    done = cli.run("--output", "json", "get", "/missing")
    assert (done.stdout, done.returncode, done.stderr.count("\n")) == ("", 1, 1)
    error = json.loads(done.stderr)["error"]
    assert (error["name"], error["path"]) == ("NO_NODE", "/missing")
    done = cli.run("--output", "json", "nonsense")
    assert done.returncode == 127
    assert all(json.loads(line) for line in (done.stdout + done.stderr).splitlines())


def test_quiet_prints_only_the_result(cli):
    assert cli("--quiet", "ls", "/") == EMPTY_ROOT


def test_chroot_and_failover_to_the_next_server(cli, sandbox, server):
    cli("create", "/chroot")
    chrooted = Shell(sandbox, f"127.0.0.1:1,{server.connect_string}/chroot")
    output = chrooted.run("--quiet", input="create /in x\nls /\nls -w /\ncreate /in2\ndeleteall /in\n").stdout
    assert "[in]\n[in]\n" in output
    assert "type:NodeChildrenChanged path:/ " in output
    assert cli("--quiet", "ls", "/chroot") == ("[in2]\n", 0)
    assert cli("--quiet", "deleteall", "/chroot") == ("", 0)


def test_unreachable_server(sandbox):
    done = Shell(sandbox, "127.0.0.1:1").run("ls", "/")
    assert done.returncode == 1
    assert "KeeperErrorCode = ConnectionLoss for /" in done.stderr
    assert "127.0.0.1:1" in done.stderr


def test_session_is_closed_on_exit(cli):
    assert cli("create", "-e", "/ephemeral")[1] == 0
    assert cli("--quiet", "ls", "/") == EMPTY_ROOT


def test_command_in_an_expired_session_fails(sandbox):
    server = sandbox.server({"minSessionTimeout": 1000, "maxSessionTimeout": 1000})
    shell = sandbox.spawn(Shell(sandbox, server.connect_string).command, log="shell", stdin=subprocess.PIPE)
    output = (sandbox.path / "shell.log").read_text
    eventually("the session", lambda: "state:SyncConnected" in output())
    shell.send_signal(signal.SIGSTOP)
    server.wait_log("Expiring session")
    shell.send_signal(signal.SIGCONT)
    eventually("the shell to learn of the expiry", lambda: "state:Expired" in output())
    shell.communicate(b"create /late\n", PATIENCE)
    assert shell.returncode == 1
    assert "KeeperErrorCode = Session expired for /late" in output()


def test_refused_credentials_are_the_reported_reason(cli):
    assert cli("--quiet", "--auth", "unknown:x", "get", "/") == ("KeeperErrorCode = AuthFailed for /\n", 1)


def test_recursive_set_acl_fails_if_the_connection_is_lost(sandbox):
    server = sandbox.server()
    cli = Shell(sandbox, server.connect_string)
    creates = "".join(f"create /acl/{number:01000} data world:anyone:r\n" for number in range(200))
    assert cli(input=f"create /acl\n{creates}")[1] == 0
    # The shell prints a line for each znode that it may not change, so the full pipe holds it up halfway.
    command = [*cli.command, "--quiet", "setAcl", "-R", "/acl", "world:anyone:ra"]
    shell = sandbox.spawn(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, pipesize=4096, text=True)
    assert shell.stdout.readline().startswith("Insufficient permission")
    server.kill()
    assert "KeeperErrorCode = ConnectionLoss" in shell.communicate(timeout=PATIENCE)[0]
    assert shell.returncode == 1


def test_deleteall_in_batches(cli):
    creates = "".join(f"create /big/n{number}\n" for number in range(250))
    output, status = cli("--quiet", input=f"create /big\n{creates}deleteall /big -b 7\nls /\n")
    assert (output.splitlines()[-1], status) == ("[zookeeper]", 0)


def relay_until(listener, port, marker):
    """Relays one connection, and cuts it at the first request that contains `marker`."""
    with listener.accept()[0] as client, socket.create_connection(("127.0.0.1", port)) as server:
        while True:
            source = select.select([client, server], [], [], PATIENCE)[0][0]
            data = source.recv(65536)
            if not data or (source is client and marker in data):
                return
            (server if source is client else client).sendall(data)


def test_deleteall_fails_if_a_batch_loses_the_connection(sandbox):
    server = sandbox.server(kind="ferrokeeper")
    assert Shell(sandbox, server.connect_string)("create", "-p", "/top/child")[1] == 0
    with socket.create_server(("127.0.0.1", 0)) as listener:
        # One request lists the subtree, so only the batch names the child.
        threading.Thread(target=relay_until, args=(listener, server.port, b"/top/child"), daemon=True).start()
        cli = Shell(sandbox, f"127.0.0.1:{listener.getsockname()[1]}")
        output, status = cli("--quiet", "deleteall", "/top", "-b", "100")
    assert status == 1 and "KeeperErrorCode = ConnectionLoss" in output


def with_dns(sandbox, *arguments):
    """The output of a command in a network where zk.test has an SRV record; see with_dns.py."""
    command = [*UNSHARE, sys.executable, "-m", "operations.cli.with_dns", *arguments]
    done = sandbox.run(command, env={"PYTHONPATH": TESTS})
    return done.stdout + done.stderr


@pytest.mark.namespaces
@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_dns_srv_with_search_domain_and_chroot(sandbox, kind):
    arguments = ["-waitforconnection", "-server", "dns-srv://zk/zookeeper", "ls", "/"]
    assert "[config, quota]" in with_dns(sandbox, *shell_command(kind), *arguments)


@pytest.mark.namespaces
def test_dns_srv_in_status(sandbox):
    assert "Mode: standalone" in with_dns(sandbox, FERROKEEPER, "status", "dns-srv://zk.test")


@pytest.mark.namespaces
def test_dns_srv_without_a_record(sandbox):
    output = with_dns(sandbox, FERROKEEPER, "cli", "-server", "dns-srv://none.test", "ls", "/")
    assert "DNS SRV lookup failed for none.test" in output


@pytest.mark.namespaces
def test_dns_srv_is_resolved_again_after_a_failure(sandbox):
    command = [FERROKEEPER, "cli", "-waitforconnection", "-server", "dns-srv://zk.test", "ls", "/"]
    assert "[zookeeper]" in with_dns(sandbox, "--stale", *command)
