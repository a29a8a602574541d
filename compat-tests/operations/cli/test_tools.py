"""`ferrokeeper status` and `ferrokeeper bench`, and the messages for mistyped command lines."""

import json
import re
import signal

import pytest

from harness.project import FERROKEEPER, ROOT
from harness.session import EPHEMERAL
from harness.waiting import PATIENCE, eventually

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


@pytest.mark.parametrize("work", ["set", "lock"])
def test_bench_reports_each_second_and_a_lost_server(sandbox, work):
    server, log = sandbox.server(), sandbox.path / "bench.log"
    options = ["--server", server.connect_string, *"--connections 1 --nodes 1 --warmup 0 --seconds 3600".split()]
    process = sandbox.spawn([FERROKEEPER, "bench", work, *options], log="bench")
    eventually("a second with load", lambda: re.search(r" \d+ s +[1-9]\d* \w+/s  0 errors", log.read_text()))
    server.kill()
    assert process.wait(PATIENCE) == 1
    assert re.search(r"^1 error, longest pause [\d.]+ ms$", log.read_text(), re.M)


def test_interrupted_bench_ends_with_the_errors_and_the_longest_pause(sandbox):
    server, log = sandbox.server(), sandbox.path / "bench.log"
    options = ["--server", server.connect_string, *"--connections 1 --nodes 1 --warmup 0 --seconds 3600".split()]
    process = sandbox.spawn([FERROKEEPER, "bench", "set", *options], log="bench")
    eventually("the load", lambda: "0 errors" in log.read_text())
    server.process.send_signal(signal.SIGSTOP)
    eventually("a second without a reply", lambda: "0 ops/s  no reply" in log.read_text())
    process.send_signal(signal.SIGINT)
    server.process.send_signal(signal.SIGCONT)
    assert process.wait(PATIENCE) == 0
    assert float(re.fullmatch(r"0 errors, longest pause ([\d.]+) ms", log.read_text().splitlines()[-1])[1]) > 900


def test_bench_errors_and_help(run):
    assert run("bench", "get", "--server", "127.0.0.1:1").returncode == 1
    assert run("bench", "gett").returncode == 2
    assert "ferrokeeper bench" in run("bench", "--help").stdout


MISTAKES = {
    "nope.cfg": "nope.cfg is not a command. `ferrokeeper server nope.cfg` starts a server, and `--server nope.cfg` "
    "names a running one.\n",
    "status nope.cfg": "nope.cfg: there is no such file\n",
    "ls --server conf/nope.cfg": "conf/nope.cfg: there is no such file\n",
    "ls --server /etc/nope": "/etc/nope: there is no such file\n",
    "status --server a:1 b:1": "name either SERVER or --server, not both\n",
    "backup nope.cfg to": "nope.cfg file is missing\n",
    "recover nope.cfg": "nope.cfg file is missing\n",
}


@pytest.mark.parametrize("arguments", MISTAKES)
def test_mistyped_arguments(run, arguments):
    done = run(*arguments.split())
    assert (done.stdout, done.stderr, done.returncode) == ("", MISTAKES[arguments], 2)


def test_without_arguments_there_is_help_and_no_server(sandbox):
    (empty := sandbox.path / "empty").mkdir()
    assert "\nDiagnose " in sandbox.run([FERROKEEPER], cwd=empty).stdout
    assert not any(empty.iterdir())


def test_server_with_a_missing_config(run):
    stderr = run("server", "nope.cfg").stderr
    assert re.fullmatch(r".*Invalid config, exiting abnormally: nope.cfg file is missing\n", stderr)


def test_shell_takes_a_configuration_file_and_a_chroot_without_a_port(run, server):
    assert run("cli", "--quiet", f"--server={server.config}", "ls", "/").stdout == "[zookeeper]\n"
    assert run("cli", "-server", "127.0.0.1/app", "help").returncode == 0
    assert run("cli", "--output", "xml", "help").returncode == 2


def test_version_and_help_on_a_rollback(run):
    assert run("version").stdout == run("--version").stdout != ""
    assert run("help", "rollback").stdout.startswith("# Go back to ZooKeeper\n")


def test_common_options_may_follow_the_command_of_the_shell(run, server):
    shell = lambda command, *rest: run("cli", "--quiet", command, "/late", "--server", server.connect_string, *rest)
    assert shell("create", "--", "--tls").returncode == 0
    assert json.loads(shell("get", "--output=json").stdout)["data"] == "--tls"
    assert shell("delete").returncode == 0


def test_chroot_needs_no_port(run):
    printed = run("status", "--server", "localhost/locks").stdout
    assert printed.startswith("Client port found: 2181. Client address: localhost.")


def test_probes_ignore_the_variables_of_the_tools(sandbox, server):
    env = {"FERROKEEPER_SERVER": "127.0.0.1:1", "FERROKEEPER_CACERT": "missing"}
    sandbox.run([FERROKEEPER, "status", server.config], env=env)
    env |= {"FERROKEEPER_AUTH": "wrong", "FERROKEEPER": FERROKEEPER}
    sandbox.run([ROOT / "docker/bin/zkServer.sh", "status", server.config], env=env)
    for shell in ([ROOT / "docker/bin/zkCli.sh"], [sandbox.stand_in(), "org.apache.zookeeper.ZooKeeperMain"]):
        sandbox.run([*shell, "-server", server.connect_string, "ls", "/"], env=env)


def test_session_ids_are_hexadecimal(run, start_server):
    server = start_server(kind="ferrokeeper")
    session = server.session()
    session.create("/owned", flags=EPHEMERAL)
    for output in ("text", "json"):
        options = ["--server", server.connect_string, "--output", output]
        for command in (
            ["cli", *options, "stat", "/owned"],
            ["tree", "find", "/", "--long", "--owner", session.id, *options],
            ["history", server.config, "--session", session.id, "--output", output],
        ):
            printed = run(*command).stdout
            assert hex(session.id) in printed and str(session.id) not in printed, command


def test_bash_offers_neither_files_for_znodes_nor_hidden_options(sandbox, run):
    (sandbox.path / "completions").write_text(run("completions", "bash").stdout)
    # Like an interactive Bash, falls back to files unless the function switches that off.
    script = """
        source ./completions
        compopt() { [[ $* == *"+o default"* ]] && files=; }
        COMP_WORDS=("$@") COMP_CWORD=$(($# - 1)) files=$(compgen -f -- "${!#}")
        _ferrokeeper ferrokeeper "${!#}" "${COMP_WORDS[COMP_CWORD - 1]}"
        echo "${COMPREPLY[*]:-$files}"
    """
    offered = lambda line: sandbox.run(["bash", "-c", script, "bash", "ferrokeeper", *line.split()]).stdout.split()
    for command in ("ls", "rm -r", "lock", "tree dump", "cli get", "tree load --to", "history zoo.cfg --below"):
        assert "/etc" not in offered(f"{command} /et"), command
    for command in ("server", "tree load", "tree dump --from", "ls --cacert", "cli set -f"):
        assert "/etc" in offered(f"{command} /et"), command
    assert {"--members", "--janitor", "--in-background"} & set(offered("dev --")) == {"--members"}
