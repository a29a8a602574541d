"""Tests that crash one of our processes, and assert nothing. test_crashes.py runs them, and expects each to fail."""

import os
import signal
import subprocess

import pytest

from harness.preload import panicking
from harness.project import FERROKEEPER, TESTS
from harness.waiting import eventually


def wait_dead(server):
    eventually(f"{server} to die", lambda: not server.running())


def send_and_wait(server, number):
    server.process.send_signal(number)
    wait_dead(server)


def test_server_panics(sandbox):
    trigger = sandbox.path / "panic"
    server = sandbox.server(env=panicking(trigger))
    trigger.touch()
    wait_dead(server)


@pytest.mark.parametrize("name", ["SIGABRT", "SIGKILL", "SIGTERM"])
def test_server_ends_undeclared(start_server, name):
    send_and_wait(start_server(), signal.Signals[name])


def test_start_fails_undeclared(start_server):
    wait_dead(start_server({"tickTime": "never"}, start=False).spawn())


def test_server_aborts_where_an_error_was_declared(start_server):
    server = start_server()
    server.process.send_signal(signal.SIGABRT)
    server.wait_exit()


def test_server_aborts_where_it_may_exit(start_server):
    server = start_server()
    server.may_exit = True
    send_and_wait(server, signal.SIGABRT)


def test_earlier_run_of_a_member_aborts(start_ensemble):
    member = start_ensemble()[1]
    send_and_wait(member, signal.SIGABRT)
    member.start()


def test_tool_panics_where_an_error_was_declared(sandbox):
    sandbox.run([FERROKEEPER, "status", "127.0.0.1:1"], env=panicking(sandbox.path), check=False)


def test_tool_panics_in_a_script_that_hides_its_status_and_output(sandbox):
    script = '"$0" status 127.0.0.1:1 > /dev/null 2>&1 | cat'
    sandbox.run(["sh", "-c", script, FERROKEEPER], env=panicking(sandbox.path))


def test_tool_panics_in_a_script_that_clears_its_environment(sandbox):
    variables = [f"{name}={value}" for name, value in panicking(sandbox.path).items()]
    sandbox.run(["sh", "-c", 'env -i "$@" status 127.0.0.1:1 || true', "sh", *variables, FERROKEEPER])


def test_tool_fails_in_the_background(sandbox):
    process = sandbox.spawn([FERROKEEPER, "no-such-command"])
    os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)


def test_server_of_a_foreign_suite_has_a_segmentation_fault(sandbox):
    command = [TESTS / "harness/launch", "serve", sandbox.directory("server"), 0]
    process = sandbox.spawn(command, env=sandbox.launcher_environment(), stdout=subprocess.PIPE)
    process.stdout.readline()
    process.send_signal(signal.SIGSEGV)
    process.wait()


def test_server_of_a_foreign_suite_exits_with_an_error(sandbox):
    command = [TESTS / "harness/launch", "serve", sandbox.directory("server"), 0, "dataDir=/dev/null/data"]
    sandbox.run(command, env=sandbox.launcher_environment(), check=False)


def test_shared_server_aborts(module_sandbox):
    """The last test of the module fails, when the shared sandbox closes."""
    send_and_wait(module_sandbox.server(), signal.SIGABRT)
