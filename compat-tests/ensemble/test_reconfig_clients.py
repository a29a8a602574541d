"""Reconfiguration as ZooKeeper's own tools and Curator see it.

CURATOR_VERSION selects the Curator release.
"""

import shutil

import pytest

from ensemble.java_client import JavaClient, curator_classpath
from ensemble.mixes import mixes
from harness import java
from harness.ports import free_port
from harness.server import SUPER_PASSWORD
from harness.waiting import eventually

pytestmark = pytest.mark.java


class Curator(JavaClient):
    """A Curator client with an EnsembleTracker and an ephemeral znode."""

    def __init__(self, sandbox, ensemble):
        super().__init__(sandbox, "CuratorClient.java", curator_classpath(), ensemble)
        self.next_state()
        assert self.call("create /curator PERSISTENT") == "created /curator"
        assert self.call("create /curator/mine EPHEMERAL") == "created /curator/mine"
        self.session = self.call("session").split()[1]
        self.writes = 0

    def assert_tracks(self, members):
        """Curator knows exactly these members and their roles, and can write with its original session."""
        servers = "servers " + ",".join(sorted(member.connect_string for member in members))
        eventually(lambda: f"{servers}; Curator has {self.call('servers')}", lambda: self.call("servers") == servers)
        voters, observers = (
            sorted(member.sid for member in members if member.role == role) for role in ("participant", "observer")
        )
        roles = f"voters {voters} observers {observers}"
        eventually(lambda: f"{roles}; Curator has {self.call('config')}", lambda: self.call("config").endswith(roles))
        self.writes += 1
        response = self.call(f"create /curator/{self.writes} PERSISTENT")
        # Curator retries a create after a connection loss.
        assert response == f"created /curator/{self.writes}" or "NodeExists" in response
        assert self.call("owner /curator/mine") == f"owner {self.session}"


@mixes(
    extended=["ferrokeeper,java,java-3.8 new=ferrokeeper"],
    release=["java", "ferrokeeper", "java,ferrokeeper,ferrokeeper new=java"],
)
def test_curator_tracks_the_ensemble(sandbox, start_reconfig_scenario, mix):
    """Curator keeps its session while every original member is replaced."""
    scenario = start_reconfig_scenario()
    members, original = scenario.members, list(scenario.members)
    curator = Curator(sandbox, scenario.ensemble)
    curator.assert_tracks(members)
    observer = scenario.join(scenario.start_joiner(mix.new, "observer"))
    curator.assert_tracks(members)
    for _ in range(2):
        scenario.join(scenario.start_joiner(mix.new))
        curator.assert_tracks(members)
    for server in original[:-1]:
        scenario.leave(server)
        scenario.retire(server)
        curator.assert_tracks(members)
    observer.role = "participant"
    scenario.reconfig(joining=observer.line)
    curator.assert_tracks(members)
    scenario.leave(original[-1])
    scenario.retire(original[-1])
    curator.assert_tracks(members)
    moved = scenario.followers()[0]
    moved.port = free_port()
    scenario.reconfig(joining=moved.line)
    curator.assert_tracks(members)
    scenario.compare_trees()
    # The tracker logs a warning if it cannot parse a configuration.
    assert "EnsembleTracker" not in curator.log_path.read_text(errors="replace")
    curator.kill()
    scenario.finish()


@mixes(release=["java", "ferrokeeper"])
def test_zkcli_reconfigures(sandbox, start_reconfig_scenario, mix):
    """Every form of zkCli's commands `reconfig` and `config`."""
    scenario = start_reconfig_scenario()
    members = scenario.members
    joiner = scenario.start_joiner(mix.new)
    server = scenario.followers()[0]

    def zkcli(*commands):
        """Runs commands that must commit `members`, and returns the output."""
        main = ["java", *java.TEST_JVM, java.logging_flag(sandbox.path, "ERROR"), "-cp", java.classpath()]
        script = "".join(f"{line}\n" for line in (f"addauth digest {SUPER_PASSWORD}", *commands, "quit"))
        done = sandbox.run(
            [*main, "org.apache.zookeeper.ZooKeeperMain", "-server", server.connect_string], input=script, check=False
        )
        for text in ("Committed new configuration:", *scenario.member_lines()):
            assert text in done.stdout
        scenario.wait_applied()
        return done.stdout

    members.append(joiner)
    zkcli(f"reconfig -add {joiner.line}", "config")

    members.remove(joiner)
    output = zkcli(
        "config -w",
        f"reconfig -remove {joiner.sid} -v 1",
        "reconfig -add nonsense",
        f"reconfig -remove {joiner.sid} -v {scenario.config_version():x}",
        "sync /",  # The event thread delivers this response, after it has printed the event.
    )
    assert "WatchedEvent state:SyncConnected type:NodeDataChanged path:/zookeeper/config" in output

    members.append(joiner)
    output = zkcli("reconfig -members " + ",".join(member.line for member in members), "config -c")
    for member in members:
        assert member.connect_string in output

    scenario.compare_trees()
    scenario.leave(joiner)
    scenario.retire(joiner)
    scenario.finish()


@pytest.mark.zkserver_script
@mixes(
    release=[
        "java",
        "ferrokeeper",
        "ferrokeeper,java,java-3.8 observer=java new=ferrokeeper",
        "java,ferrokeeper,java-3.8 observer=ferrokeeper new=ferrokeeper",
    ]
)
def test_zkserver_status(sandbox, start_reconfig_scenario, mix):
    """`zkServer.sh status` finds each server's client port through the files that the server wrote."""
    scripts = sandbox.directory("bin")
    script = shutil.copy("/usr/share/zookeeper/bin/zkServer.sh", scripts)
    (scripts / "zkEnv.sh").write_text(f"cygwin=false JAVA=java ZOOCFGDIR=/ CLASSPATH={java.classpath()}\n")
    scenario = start_reconfig_scenario(observers=1)

    def status(server):
        env = {"ZOO_LOG_DIR": server.directory / "script-logs", "JMXDISABLE": "true"}
        return sandbox.run([script, "status", server.config], env=env, check=False)

    def check_members():
        for server in scenario.members:
            done = status(server)
            assert done.returncode == 0
            assert f"Mode: {server.mode()}" in done.stdout.splitlines()

    check_members()
    scenario.join(scenario.start_joiner(mix.new))
    check_members()
    moved = scenario.followers()[0]
    moved.port = free_port()
    scenario.reconfig(joining=moved.line)
    check_members()
    moved.stop()
    done = status(moved)
    assert done.returncode == 1
    assert "It is probably not running" in done.stdout
    scenario.restart(moved)
    scenario.finish()
