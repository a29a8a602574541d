"""`ferrokeeper dev`: every fault as a client sees it, who may inject faults, and what is left at the end."""

import contextlib
import http.client
import json
import os
import re
import select
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit
from xml.etree import ElementTree

import pytest

from harness.needs import UNSHARE
from harness.ports import free_port
from harness.project import FERROKEEPER, ROOT
from harness.session import EPHEMERAL, Session, SessionLost, multi_body
from harness.waiting import eventually
from harness.wire import CREATE, MULTI, PING, Connection, Lost, create_body

# A busy machine must not cause an election.
PATIENT = ("--set", "election.failureTimeoutMs=5000")


def run(sandbox, *words, **options):
    return sandbox.run([FERROKEEPER, *words], env={"TMPDIR": sandbox.path}, **options)


class Dev:
    """Never on port 2181, which only a test with a network namespace may use."""

    def __init__(self, sandbox, *options, port=0, parent=()):
        self.sandbox = sandbox
        command = [*parent, FERROKEEPER, "dev", "--port", port, "--output", "json", *options]
        self.process = sandbox.spawn(command, log="dev", env={"TMPDIR": sandbox.path}, stdout=subprocess.PIPE)
        with self.process.stdout as output:
            self.printed = json.loads(output.readline())
        self.directory = Path(self.printed["directory"])
        self.addresses = self.printed["connect"].split(",")
        self.ports = [int(address.split(":")[1]) for address in self.addresses]
        sandbox.on_close(self.process.wait)
        sandbox.on_close(self.process.terminate)

    def command(self, line):
        return json.loads(run(self.sandbox, "dev", *line.split(" ", 1), "--output", "json").stdout)

    def request(self, line, method="POST", path=None, **headers):
        url = urlsplit(self.printed["control"])
        with contextlib.closing(http.client.HTTPConnection(url.netloc)) as connection:
            connection.request(method, path or url.path, line, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def post(self, line):
        status, body = self.request(line)
        assert status == 200, body
        return json.loads(body)

    def narrated(self, pattern):
        """Waits for a line on stderr, and returns the match."""
        log = self.sandbox.path / "dev.log"
        return eventually(pattern, lambda: re.search(rf"^\d\d:\d\d:\d\d  {pattern}$", log.read_text(), re.M))

    def states(self):
        return {member["id"]: member["state"] for member in self.post("status")["members"]}

    def connect(self, member=1, **options):
        return Connection(self.ports[member - 1], timeout_ms=40_000, **options)

    def tool(self, *words):
        return run(self.sandbox, *words, "--server", self.printed["connect"], "--auth", self.printed["auth"]).stdout


def leftovers(sandbox):
    """The directories of `dev`, and the living processes that have this sandbox's TMPDIR."""
    found = list(sandbox.path.glob("ferrokeeper-dev-*"))
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"TMPDIR={sandbox.path}\0".encode() in (process / "environ").read_bytes():
                found.append(process)
    return found


def command_line(process):
    with contextlib.suppress(OSError):
        return (process / "cmdline").read_bytes()
    return b""


@pytest.mark.parametrize("inject", [Dev.command, Dev.post], ids=["command", "http"])
@pytest.mark.extended
def test_faults_of_members(sandbox, inject):
    dev = Dev(sandbox)
    Session(lambda: dev.ports).ensure("/kept")
    [killed] = inject(dev, "kill leader")["members"]
    assert dev.states()[killed] == "down"
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", dev.ports[killed - 1]))
    inject(dev, f"restart {killed}")
    assert dev.connect(killed).exists("/kept")

    [frozen] = inject(dev, "freeze leader")["members"]
    eventually("another leader", lambda: sorted(dev.states().values()) == ["follower", "frozen", "leader"])
    dev.narrated(rf"leader {frozen} frozen\n(.*\n)*.*  [^{frozen}] leads after \d+ ms.*")
    assert inject(dev, "thaw leader")["members"] == [frozen]
    assert dev.connect(frozen).exists("/kept")

    connection = dev.connect()
    inject(dev, "freeze 1")
    inject(dev, "restart 1")
    with pytest.raises(Lost):
        connection.exists("/")

    inject(dev, "kill all")
    status, why = dev.request("kill leader")
    assert status == 409 and "dev heal" in why
    inject(dev, "heal")
    assert all(dev.connect(member).exists("/kept") for member in (1, 2, 3))


@pytest.mark.parametrize("flags", [[], ["--zookeeper-elections"]], ids=["seamless", "zookeeper"])
def test_only_zookeepers_elections_disconnect_a_followers_client(sandbox, flags):
    dev = Dev(sandbox, *PATIENT, *flags)
    [leader] = (member for member, state in dev.states().items() if state == "leader")
    connections = {member: dev.connect(member) for member in (1, 2, 3)}
    began = time.monotonic()
    dev.post("kill leader")
    took_ms = (time.monotonic() - began) * 1000
    kept = 0 if flags else 2
    found = dev.narrated(rf"leader {leader} killed; (\d) leads after (\d+) ms; {kept} of 3 connections kept")
    assert dev.states()[int(found[1])] == "leader" and 0 < int(found[2]) <= took_ms
    with pytest.raises(Lost) if flags else contextlib.nullcontext():
        connections[leader % 3 + 1].create("/after")


def test_removed_member_counts_for_no_quorum(sandbox):
    dev = Dev(sandbox, *PATIENT)
    removed = min(member for member, state in dev.states().items() if state == "follower")
    dev.tool("ensemble", "remove", removed)
    [killed] = dev.post("kill leader")["members"]
    dev.narrated(f"leader {killed} killed; no quorum.*")


def test_kill_follower_and_what_others_do_are_narrated(sandbox):
    dev = Dev(sandbox, *PATIENT)
    leader = int(dev.narrated(r"(\d) leads")[1])
    *_, follower = sorted({1, 2, 3} - {leader})
    [survivor] = {1, 2, 3} - {leader, follower}
    connection = dev.connect(survivor)
    assert dev.command("kill follower") == {"members": [follower]}
    dev.narrated(f"follower {follower} killed; {leader} still leads; 1 connection kept")
    connection.create("/after")
    dev.post("heal")
    dev.narrated(rf"all members healed; 3 members serving under leader {leader} after \d+ ms; 1 connection kept")

    config = f"{dev.directory}/{leader}/zoo.cfg".encode()
    [process] = (found for found in leftovers(sandbox) if found.name.isdigit() and config in command_line(found))
    os.kill(int(process.name), signal.SIGKILL)
    dev.narrated(rf"member {leader} has exited: see .*/{leader}/server.log\n(.*\n)*.*  [^{leader}] leads")
    dev.post("kill follower")
    dev.narrated(r"follower \d killed; no quorum.*")


@pytest.mark.parametrize("loss", ["request", "response"])
def test_loss_hits_one_write_below_its_path(sandbox, loss):
    dev = Dev(sandbox, "--members", "1")
    connection = dev.connect()
    connection.create("/a b")
    multi = multi_body([(CREATE, create_body(path, b"", 0)) for path in ("/first", "/a b/multi")])
    for name, request in {"plain": (CREATE, create_body("/a b/plain", b"", 0)), "multi": (MULTI, multi)}.items():
        dev.command(f"lose-{loss} /a b")
        connection.create(f"/a b{name}")
        assert connection.exists("/a b")
        assert dev.post("status")["losses"] == [[loss, "/a b"]]
        with pytest.raises(Lost):
            connection.call(*request)
        connection = dev.connect(session=connection.session)
        connection.create(f"/a b/after-{name}")
        assert bool(connection.exists(f"/a b/{name}")) == (loss == "response")


def test_disconnect_keeps_the_session(sandbox):
    dev = Dev(sandbox, "--members", "1")
    victim, other = dev.connect(), dev.connect()
    dev.command(f"disconnect {victim.session.id:#x}")
    with pytest.raises(Lost):
        victim.exists("/")
    assert other.exists("/")
    victim = dev.connect(session=victim.session)
    assert len(dev.post("disconnect all")["sessions"]) == 2
    for connection in (victim, other):
        with pytest.raises(Lost):
            connection.exists("/")


def test_cut_silences_one_client_and_keeps_its_session(sandbox):
    dev = Dev(sandbox, "--members", "1")
    victim, other = dev.connect(), dev.connect()
    session = hex(victim.session.id)
    began = time.monotonic()
    assert dev.post(f"cut {session} 700ms") == {"sessions": [session]}
    victim.create("/mine", flags=EPHEMERAL)
    assert time.monotonic() - began >= 0.7
    dev.narrated(f"session {session} is no longer cut off")

    dev.command(f"cut {session} 1h")
    victim.send(PING)
    with socket.create_connection(("127.0.0.1", dev.ports[0])) as attempt:
        attempt.settimeout(0.3)
        with pytest.raises(AssertionError, match="no answer"):
            dev.connect(session=victim.session, transport=lambda *_: attempt)
    assert other.exists("/mine")
    assert not select.select([victim.socket], [], [], 0)[0]
    dev.post("heal")
    victim.receive(-2)
    assert victim.exists("/mine"), "the abandoned attempt to reconnect has not taken the session"


def test_expire_does_not_wait_for_the_timeout(sandbox):
    dev = Dev(sandbox, *PATIENT, "--set", "maxSessionTimeout=3600000")
    victim, other = Session(lambda: dev.ports, timeout_ms=3_600_000), dev.connect(2)
    victim.ensure("/mine", flags=EPHEMERAL)
    assert dev.command(f"expire {victim.id}") == {"sessions": [hex(victim.id)]}
    assert not other.exists("/mine")
    with pytest.raises(SessionLost):
        eventually("the expiry", victim.ping)
    answer = dev.tool("session", hex(victim.id))
    assert all(word in answer for word in ("expired", "killed", "/mine")), answer


def test_delay_lasts_until_healed(sandbox):
    dev = Dev(sandbox, "--members", "1")
    connection = dev.connect()
    dev.command("delay 700ms")
    began = time.monotonic()
    connection.exists("/")
    assert time.monotonic() - began >= 0.7
    for line in ("delay 1h", "lose-request /", "heal"):
        dev.post(line)
    connection.create("/unharmed")


@pytest.mark.extended
def test_tools_work_with_the_connect_string(sandbox):
    dev = Dev(sandbox, *PATIENT)
    connection = dev.connect()
    connection.create("/held", flags=EPHEMERAL)
    assert b";" not in connection.read("/zookeeper/config")[0], "Curator would bypass the proxy"
    assert "HEALTHY" in dev.tool("ensemble", "--wait", "2m")
    assert hex(connection.session.id) in dev.tool("top", "--once", "--sort", "ephemerals")
    assert hex(connection.session.id) in dev.tool("lock", "/held")
    dev.tool("slow")
    dev.tool("ensemble", "move-leader", "--to", "1")
    assert dev.post("restart leader")["members"] == [1]
    with contextlib.closing(http.client.HTTPConnection(urlsplit(dev.printed["dashboard"]).netloc)) as browser:
        browser.request("GET", "/")
        assert browser.getresponse().status == 200


def test_web_pages_and_wrong_words_change_nothing(sandbox):
    dev = Dev(sandbox, "--members", "1")
    assert dev.request("kill 1", path="/")[0] == 403
    assert dev.request("kill 1", Origin="null")[0] == 403
    assert dev.request("kill 1", method="GET")[0] == 405
    assert dev.directory.stat().st_mode & 0o077 == 0, "others could read the URL"
    for line in ("burn 1", "kill", "kill 0", "kill 2", "expire", "lose-request a", "delay 5", "heal 1"):
        assert dev.request(line)[0] == 400, line
        assert run(sandbox, "dev", *line.split(), check=False).returncode == 2, line
    assert [dev.request(line)[0] for line in ("cut all", "cut all 5", "stop 1", "kill follower")] == [400] * 3 + [409]
    assert run(sandbox, "dev", "expire", "0x1", check=False).returncode == 1
    assert dev.connect().create("/unharmed")


def test_command_does_not_guess_among_several(sandbox):
    assert "no `ferrokeeper dev` is running" in run(sandbox, "dev", "kill", "1", check=False).stderr
    first, second = (Dev(sandbox, "--members", "1") for _ in range(2))
    assert "several are running" in run(sandbox, "dev", "kill", "1", check=False).stderr
    run(sandbox, "dev", "kill", "1", "--control", second.printed["control"])
    assert (first.states(), second.states()) == ({1: "leader"}, {1: "down"})


@pytest.mark.parametrize("ending", ["SIGTERM", "SIGINT", "SIGHUP", "SIGKILL", "parent", "stop"])
def test_nothing_is_left(sandbox, ending):
    heeds_hangup = ["env", "--default-signal=HUP"]  # the tests may run under nohup
    dev = Dev(sandbox, parent=["sh", "-c", '"$@" & wait', "sh"] if ending == "parent" else heeds_hangup)
    dev.post("freeze 1")
    assert len(leftovers(sandbox)) >= 6, "the directory, dev, the janitor and three members"
    if ending == "parent":
        dev.process.kill()
    elif ending == "stop":
        dev.command("stop")
    else:
        os.killpg(dev.process.pid, signal.Signals[ending])
    if ending in ("SIGTERM", "SIGINT", "stop"):
        assert (dev.process.wait(), leftovers(sandbox)) == (0, [])
    eventually(lambda: leftovers(sandbox), lambda: not leftovers(sandbox))


def test_failed_start_says_why_and_leaves_nothing(sandbox):
    port = free_port()
    with socket.create_server(("127.0.0.1", port)):
        for options, why in (
            (["--port", port], f"cannot use port {port}"),
            (["--port", 0, "--set", "tickTime=soon"], "soon"),
            (["--port", 0, "--set", "tickTime=soon", "--detach"], "soon"),
        ):
            done = run(sandbox, "dev", *options, check=False)
            assert done.returncode == 1 and why in done.stderr
            assert not leftovers(sandbox)
    assert Dev(sandbox, "--members", "1", port=port).ports == [port]


def test_setting_without_effect_is_rejected(sandbox):
    for setting, why in {
        "maxClientCnxs=5": "Did you mean maxClientCnxns?",
        "tickTime": "KEY=VALUE",
        "dataDir=/data": "--data-dir",
    }.items():
        done = run(sandbox, "dev", "--port", 0, "--set", setting, check=False)
        assert done.returncode == 2 and why in done.stderr


def test_data_directory_is_continued(sandbox):
    options = ("--data-dir", "my däta", *PATIENT)
    first = Dev(sandbox, *options)
    first.connect().create("/kept", b"value")
    assert "another `dev` uses" in run(sandbox, "dev", "--port", 0, *options, check=False).stderr
    first.command("stop")
    assert "pass --members 3" in run(sandbox, "dev", "--port", 0, "--members", 1, *options, check=False).stderr
    second = Dev(sandbox, *options)
    assert second.directory == sandbox.path / "my däta"
    second.post("kill leader")
    second.post("heal")
    assert all(second.connect(member).read("/kept")[0] == b"value" for member in (1, 2, 3))
    assert "HEALTHY" in second.tool("ensemble", "--wait", "2m")


def test_detached_dev_outlives_its_caller_until_stopped(sandbox):
    sandbox.on_close(lambda: run(sandbox, "dev", "stop", check=False))
    command = [FERROKEEPER, "dev", "--port", 0, "--members", 1, "--detach", "--output", "json"]
    caller = sandbox.spawn(command, env={"TMPDIR": sandbox.path}, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    # As a CI runner does: reads both pipes to their ends, and then kills the process group.
    printed = json.loads(caller.communicate()[0])
    assert caller.returncode == 0
    with pytest.raises(ProcessLookupError):
        os.killpg(caller.pid, signal.SIGKILL)
    run(sandbox, "dev", "restart", "1")
    assert Connection(int(printed["connect"].split(":")[1]), timeout_ms=40_000).exists("/")
    directory = Path(printed["directory"])
    assert "leader 1 restarted" in (directory / "dev.log").read_text()
    run(sandbox, "dev", "stop")
    assert not directory.exists()
    eventually(lambda: leftovers(sandbox), lambda: not leftovers(sandbox))


def in_own_network(sandbox, script, *arguments, env=None):
    command = [*UNSHARE, "bash", "-euc", f"ip link set lo up; {script}", "bash", *arguments]
    return sandbox.run(command, env={"TMPDIR": sandbox.path} | (env or {}))


@pytest.mark.namespaces
def test_plain_dev_takes_port_2181_if_that_is_free(sandbox):
    script = """
        start=("$1" dev --members 1 --detach --output json)
        "${start[@]}" | tee first.json
        "$1" status > /dev/null
        "$1" dev kill 1 > /dev/null
        "${start[@]}"
        "$1" dev stop --control "$(grep -o 'http://[0-9.:]*/[^"]\\+' first.json)" > /dev/null
        "$2" -c "$3" "${start[@]}"
        "${start[@]}"
    """
    listener = "import socket, subprocess, sys; s = socket.create_server(('', 2181)); subprocess.run(sys.argv[1:])"
    done = in_own_network(sandbox, script, FERROKEEPER, sys.executable, listener)
    has_2181 = [json.loads(line)["connect"] == "127.0.0.1:2181" for line in done.stdout.splitlines()]
    assert has_2181 == [True, False, False, True], "alone, beside a dev without a member, beside a server, alone"
    assert done.stderr.count("Port 2181 is in use") == 2


@pytest.mark.namespaces
@pytest.mark.extended
def test_tour_of_the_readme(sandbox):
    """The script of the recording takes its commands from the README."""
    patient = {"SERVER_JVMFLAGS": f"-Dzookeeper.{PATIENT[1]}"}
    in_own_network(sandbox, '"$@"', sys.executable, ROOT / "bench/tour", FERROKEEPER, "tour.svg", env=patient)
    commands = []
    for picture in (sandbox.path / "tour.svg", ROOT / "src/handbook/pictures/tour.svg"):
        text = "".join(ElementTree.parse(picture).getroot().itertext())
        assert re.search(r":\d\d  leader \d killed; \d leads after \d+ ms; 50 connections kept$", text, re.M)
        assert re.search(r"^0 errors, longest pause", text, re.M)
        commands.append(re.findall(r"^\$ .*", text, re.M))
    assert commands[0] == commands[1], "run bench/tour again"
