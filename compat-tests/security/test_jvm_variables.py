"""Flags in the variables of Java's launchers are obeyed, or their absence is reported."""

import pytest

from harness.ports import free_port
from harness.project import FERROKEEPER
from harness.session import set_body
from harness.wire import SET

CLOSED = "-Dzookeeper.enforce.auth.enabled=true -Dzookeeper.enforce.auth.schemes=digest"


@pytest.fixture
def check(sandbox):
    """Runs a command on a zoo.cfg, and returns the exit code and the output."""
    config = sandbox.path / "zoo.cfg"
    config.write_text(f"dataDir={sandbox.directory('data')}\nclientPort={free_port()}\nclientPortAddress=127.0.0.1\n")

    def check(command=("config", "check"), **variables):
        done = sandbox.run([FERROKEEPER, *command, config], env=variables, check=False)
        return done.returncode, done.stdout + done.stderr

    return check


@pytest.mark.parametrize("variable", ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS"])
def test_variables_of_every_jvm_are_obeyed(start_server, monkeypatch, variable):
    monkeypatch.setenv(variable, "'-Dzookeeper.skipACL=yes'")
    # Only the super user may write this znode.
    assert start_server().connect().call(SET, set_body("/zookeeper/config", b"", -1))[0] == 0


@pytest.mark.parametrize("variable", ["JAVA_OPTS", "KAFKA_OPTS", "EXTRA_ARGS"])
def test_server_does_not_start_open_where_a_launcher_would_have_closed_it(check, variable):
    code, output = check(["server"], **{variable: CLOSED})
    assert code == 2 and f"does not read {variable}" in output
    code, output = check(**{variable: CLOSED}, SERVER_JVMFLAGS=CLOSED)
    assert code == 0 and variable not in output


def test_dropped_demand_for_sasl_is_an_error(check):
    code, output = check(KAFKA_OPTS="-Dzookeeper.sessionRequireClientSASLAuth=true")
    assert code != 0 and "does not read KAFKA_OPTS" in output


def test_other_dropped_flags_get_a_warning_without_their_values(check):
    code, output = check(
        KAFKA_OPTS="-Xmx1g -Dkafka.logs.dir=/a -Dzookeeper.ssl.keyStore.password=hunter2",
        SERVER_JVMFLAGS="-javaagent:/exporter.jar=7070",
    )
    assert code == 0
    assert output.count("does not read KAFKA_OPTS") == 1 and "ssl.keyStore.password" in output
    assert "-javaagent in SERVER_JVMFLAGS" in output and "hunter2" not in output
