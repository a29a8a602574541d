"""The binary under the name java. packages/test_switch.py runs ZooKeeper's own scripts on it."""

import os
import shutil

import pytest

from harness.ports import free_port
from harness.server import MAIN_CLASS

ARGUMENT_FILE = r"""
# -Dzookeeper.superUser=comment
-cp
  /a.jar  # not the main class
-Dzookeeper.superUser.quoted="a b#\\\
     c"'d'\e
"""


@pytest.fixture
def java(sandbox):
    return sandbox.stand_in()


@pytest.mark.java
def test_flags_count_where_a_jvm_reads_them(sandbox, java):
    """Each source sets one property less than the source that it overrides."""
    names = [f"zookeeper.superUser.{letter}" for letter in "abcde"]
    flags_from = lambda first: " ".join(f"-D{name}={first}" for name in names[first:])
    (arguments := sandbox.path / "arguments").write_text(flags_from(2) + ARGUMENT_FILE)
    (options := sandbox.path / "options").write_text(flags_from(3))
    flags = ["--add-opens", "java.base/java.io=ALL-UNNAMED", f"@{arguments}", f"-XX:VMOptionsFile={options}"]
    env = {
        "JAVA_TOOL_OPTIONS": flags_from(0),
        "JDK_JAVA_OPTIONS": flags_from(1),
        "_JAVA_OPTIONS": flags_from(4),
        # These count only if a script passes them on.
        "JVMFLAGS": "-Dzookeeper.skipACL=yes",
        "KAFKA_OPTS": "-Dzookeeper.sessionRequireClientSASLAuth=true",
    }
    listing = sandbox.run(["java", *flags, "-XshowSettings:properties", "-version"], env=env).stderr
    expected = dict(line.strip().split(" = ") for line in listing.splitlines() if line.startswith("    zookeeper."))
    assert [expected[name] for name in names] == list("01234")

    server = sandbox.server(kind="ferrokeeper", stand_in=java, flags=flags, env=env, admin=True)
    found = server.http("GET", "/commands/system_properties").json()
    for name in [*expected, "zookeeper.skipACL", "zookeeper.superUser"]:
        assert found.get(name) == expected.get(name), name


def test_log_file_is_rotated_and_tells_what_differs_from_java(sandbox, java):
    log = sandbox.directory("logs") / "zookeeper.log"
    log.touch()
    os.truncate(log, 65 << 20)
    settings = {"admin.enableServer": None, "admin.serverPort": free_port()}
    flags = ["-Xmx1m", "-javaagent:/exporter.jar=7070", f"-Dzookeeper.log.dir={log.parent}"]
    server = sandbox.server(settings, "ferrokeeper", stand_in=java, flags=flags)
    server.session().create("/a", bytes(1_000_000))
    assert server.stop() == 0
    assert log.with_suffix(".log.1").stat().st_size == 65 << 20
    assert log.read_text() == server.log()
    warnings = "".join(line for line in server.log().splitlines() if " WARN " in line)
    assert "metricsProvider.className" in warnings and "admin.serverAddress=0.0.0.0" in warnings


def test_server_does_not_start_on_a_doubtful_command_line(sandbox, java):
    member = sandbox.ensemble(start=False)[1]
    member.configure()
    for words, error in [
        ([MAIN_CLASS], "Usage: "),
        (["@missing", MAIN_CLASS, member.config], "cannot read the options in missing"),
        (["org.apache.zookeeper.server.ZooKeeperServerMain", member.config], "describes an ensemble"),
    ]:
        done = sandbox.run([java, *words], check=False)
        assert done.returncode != 0 and error in done.stderr


@pytest.mark.java
@pytest.mark.parametrize("words", [["-version"], ["-cp", MAIN_CLASS, "kafka.Kafka"], ["-jar", "a b.jar", MAIN_CLASS]])
def test_other_programs_go_to_a_real_java(sandbox, java, words):
    wrapper = sandbox.directory("wrapper") / "java"
    wrapper.write_text(f'#!/bin/sh\nexec {java} "$@"\n')
    wrapper.chmod(0o755)
    path = f"{java.parent}:{wrapper.parent}:{sandbox.stand_in().parent}"

    real = sandbox.run([shutil.which("java"), *words], check=False)
    done = sandbox.run([java, *words], env={"PATH": f"{path}:{os.environ['PATH']}"}, check=False)
    assert (done.returncode, done.stderr) == (real.returncode, real.stderr)

    alone = sandbox.run([java, *words], env={"PATH": path}, check=False)
    code, text = (0, 'version "17.') if words == ["-version"] else (1, "needs a JVM")
    assert alone.returncode == code and text in alone.stderr


@pytest.mark.java
@pytest.mark.debian_server
def test_member_warns_of_unprepared_java_members(sandbox, java):
    ensemble = sandbox.ensemble(["java", "debian", "ferrokeeper"], stand_in=java)
    member = ensemble[1]
    member.stop()
    member.start().wait_log("snapshotSizeFactor=-1")
    is_old = ensemble[2].status()["Zookeeper version"].startswith("3.8.0")  # Debian 12
    assert ("server 2 runs ZooKeeper" in member.log()) == is_old
    assert "server 3 runs ZooKeeper" not in member.log()
