"""`ferrokeeper status` and `ferrokeeper bench`, and the messages for mistyped command lines."""

import json
import re

import pytest

from harness.project import FERROKEEPER
from harness.waiting import eventually

pytestmark = pytest.mark.xdist_group("cli-tools")


@pytest.fixture
def run(sandbox):
    return lambda *arguments: sandbox.run([FERROKEEPER, *arguments], check=False)


def test_status(run, server):
    done = run("status", server.connect_string)
    address = f"Client port found: {server.port}. Client address: 127.0.0.1. Client SSL: false."
    assert (done.stdout, done.returncode) == (f"{address}\nMode: standalone\n", 0)
    assert json.loads(run("status", server.connect_string, "--output", "json").stdout)["mode"] == "standalone"


def test_status_of_an_unreachable_server(run):
    done = run("status", "127.0.0.1:1")
    assert done.returncode == 1
    assert "Error contacting service. It is probably not running." in done.stdout


def test_status_fails_if_one_of_several_servers_is_down(run, server):
    servers = f"127.0.0.1:1,{server.connect_string}"
    done = run("status", servers)
    assert (done.stdout.splitlines()[-1], done.returncode) == ("Mode: standalone", 1)
    done = run("status", servers, "--output", "json")
    assert (json.loads(done.stdout)["server"], done.returncode) == (server.connect_string, 1)
    assert done.stderr.startswith("127.0.0.1:1: Error contacting service")


def test_member_without_a_quorum_is_not_reported_as_down(run, start_ensemble):
    member = start_ensemble(["ferrokeeper"] * 3, start=False)[1].spawn()

    def status_once_listening():
        member.must_run()
        done = run("status", member.config)
        return "It is probably not running" not in done.stdout and done

    done = eventually(f"{member} to listen", status_once_listening)
    assert done.returncode == 1
    assert "Error contacting service: the server is running but has no quorum: start more" in done.stdout
    done = run("cli", "-server", member.connect_string, "ls", "/")
    assert done.returncode == 1
    assert "the server is running but has no quorum" in done.stderr.splitlines()[-1]


def test_bench(run, server, cli):
    options = "--connections 2 --depth 3 --seconds 3 --warmup 0.1 --json -".split()
    done = run("bench", "mixed", "--server", server.connect_string, *options)
    assert done.returncode == 0, done.stderr
    results = json.loads(done.stdout)
    assert (results["connections"], results["depth"]) == (2, 3)
    assert results["per_second"] > 0 and results["p50_us"] > 0
    assert cli("--quiet", "ls", "/") == ("[zookeeper]\n", 0), "bench deletes its znodes"


def test_bench_errors_and_help(run):
    assert run("bench", "get", "--server", "127.0.0.1:1").returncode == 1
    assert run("bench", "gett").returncode == 2
    assert "ferrokeeper bench" in run("bench", "--help").stdout


MISTAKES = {
    "staus": "staus is neither a command nor a configuration file: did you mean `ferrokeeper status`?\n",
    "status nope.cfg": "nope.cfg: there is no such file\n",
    "backup nope.cfg to": "nope.cfg file is missing\n",
    "import nope.cfg": "nope.cfg file is missing\n",
}


@pytest.mark.parametrize("arguments", MISTAKES)
def test_mistyped_arguments(run, arguments):
    done = run(*arguments.split())
    assert (done.stdout, done.stderr, done.returncode) == ("", MISTAKES[arguments], 2)


def test_server_with_a_missing_config(run):
    stderr = run("server", "nope.cfg").stderr
    assert re.fullmatch(r".*Invalid config, exiting abnormally: nope.cfg file is missing\n", stderr)


def test_shell_says_that_it_ignores_the_variable_of_the_other_tools(sandbox):
    def complaints(*options):
        command = [FERROKEEPER, "cli", *options, "help"]
        return sandbox.run(command, check=False, env={"FERROKEEPER_SERVER": "127.0.0.1:1"}).stderr

    assert "ignores FERROKEEPER_SERVER" in complaints()
    assert "FERROKEEPER_SERVER" not in complaints("-server", "127.0.0.1:1")
