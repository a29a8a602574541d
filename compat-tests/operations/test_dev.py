"""`ferrokeeper dev`: every fault as a client sees it, who may inject faults, and what is left at the end."""

import contextlib
import http.client
import json
import os
import shlex
import signal
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from harness.ports import free_port
from harness.project import FERROKEEPER, ROOT
from harness.session import EPHEMERAL, Session, SessionLost, multi_body
from harness.waiting import eventually
from harness.wire import CREATE, MULTI, Connection, Lost, create_body
from operations.handbook.pages import blocks

# A busy machine must not cause an election.
PATIENT = ("--set", "election.failureTimeoutMs=5000")


def run(sandbox, *words, **options):
    return sandbox.run([FERROKEEPER, *words], env={"TMPDIR": sandbox.path}, **options)


class Dev:
    def __init__(self, sandbox, *options, parent=()):
        self.sandbox = sandbox
        command = [*parent, FERROKEEPER, "dev", "--output", "json", *options]
        self.process = sandbox.spawn(command, env={"TMPDIR": sandbox.path}, stdout=subprocess.PIPE)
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


@pytest.mark.parametrize("inject", [Dev.command, Dev.post], ids=["command", "http"])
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
    connection = dev.connect()
    assert dev.post("kill leader")["members"] != [1]
    with pytest.raises(Lost) if flags else contextlib.nullcontext():
        connection.create("/after")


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


def test_expire_times_out_a_client_that_keeps_trying(sandbox):
    dev = Dev(sandbox, *PATIENT)
    victim, other = Session(lambda: dev.ports, timeout_ms=4000), dev.connect(2)
    victim.ensure("/mine", flags=EPHEMERAL)
    with ThreadPoolExecutor() as pool:
        expiry = pool.submit(dev.command, f"expire {victim.id}")
        with pytest.raises(SessionLost):
            eventually("the expiry", victim.ping)
        assert expiry.result() == {"sessions": [hex(victim.id)]}
    assert not other.exists("/mine")
    answer = dev.tool("session", hex(victim.id))
    assert all(word in answer for word in ("expired", "silent", "/mine")), answer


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
    assert run(sandbox, "dev", "expire", "0x1", check=False).returncode == 1
    assert dev.connect().create("/unharmed")


def test_command_does_not_guess_among_several(sandbox):
    assert "no `ferrokeeper dev` is running" in run(sandbox, "dev", "kill", "1", check=False).stderr
    first, second = (Dev(sandbox, "--members", "1") for _ in range(2))
    assert "several are running" in run(sandbox, "dev", "kill", "1", check=False).stderr
    run(sandbox, "dev", "kill", "1", "--control", second.printed["control"])
    assert (first.states(), second.states()) == ({1: "leader"}, {1: "down"})


@pytest.mark.parametrize("ending", ["SIGTERM", "SIGINT", "SIGHUP", "SIGKILL", "parent"])
def test_nothing_is_left(sandbox, ending):
    heeds_hangup = ["env", "--default-signal=HUP"]  # the tests may run under nohup
    dev = Dev(sandbox, parent=["sh", "-c", '"$@" & wait', "sh"] if ending == "parent" else heeds_hangup)
    dev.post("freeze 1")
    assert len(leftovers(sandbox)) >= 6, "the directory, dev, the janitor and three members"
    if ending == "parent":
        dev.process.kill()
    else:
        os.killpg(dev.process.pid, signal.Signals[ending])
    if ending in ("SIGTERM", "SIGINT"):
        assert (dev.process.wait(), leftovers(sandbox)) == (0, [])
    eventually(lambda: leftovers(sandbox), lambda: not leftovers(sandbox))


def test_failed_start_says_why_and_leaves_nothing(sandbox):
    port = free_port()
    with socket.create_server(("127.0.0.1", port)):
        for options, why in ((["--port", port], f"cannot use port {port}"), (["--set", "tickTime=soon"], "soon")):
            done = run(sandbox, "dev", *options, check=False)
            assert done.returncode == 1 and why in done.stderr
            assert not leftovers(sandbox)
    assert Dev(sandbox, "--members", "1", "--port", port).ports == [port]


def test_tour_of_the_readme(sandbox):
    """On free ports, and shorter."""
    [tour] = (block.code for block in blocks(ROOT / "README.md") if block.section == "kill-the-leader")
    dev = Dev(sandbox, *PATIENT)
    tour = tour.replace("127.0.0.1:2181", dev.addresses[0])
    tour = tour.replace("--seconds 20", "--seconds 2 --nodes 1 --no-cleanup")
    start, bench, kill = (shlex.split(line, comments=True)[1:] for line in tour.splitlines())
    assert start == ["dev", "--port", "2181"]
    load, observer = sandbox.spawn([FERROKEEPER, *bench], log="bench"), dev.connect()

    def is_written(path):
        stat = observer.exists(path)
        return stat.version > 0 or any(is_written(f"{path}/{name}") for name in observer.children(path)[:1])

    eventually("writes", lambda: any(is_written(f"/{name}") for name in observer.children("/") if name != "zookeeper"))
    run(sandbox, *kill)
    assert load.wait() == 0
