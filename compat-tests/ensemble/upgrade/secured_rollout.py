"""The rollout with an observer and reconfigurations, and with mutual TLS and SASL between the members and for Curator."""

import contextlib
import signal
import socket
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from types import SimpleNamespace

from ensemble.elections.applications import JavaApplications
from ensemble.java_client import Endpoint
from ensemble.scenario import ReconfigScenario, server_lines
from ensemble.upgrade.packets import Kind
from ensemble.upgrade.rollout import MUTEX, Rollout
from harness import jaas, java
from harness.authority import Authority
from harness.ensemble import Member
from harness.sandbox import Sandbox
from harness.waiting import PATIENCE, eventually
from harness.wire import NODE_EXISTS, Lost
from security import calls
from security.sasl import NO_FIPS, REQUIRED, quorum_sections
from security.servers import SASL_PROVIDER


class SecuredRollout(Rollout):
    """The relays do not decrypt, so the two versions negotiate TLS with each other, and no check can read a packet.

    The checked workload and the tools use the plaintext client ports, without SASL.
    """

    OBSERVERS = ("ferrokeeper",)
    SETTINGS = Rollout.SETTINGS | ReconfigScenario.SETTINGS | REQUIRED | SASL_PROVIDER
    start_scenario = ReconfigScenario
    scenario: ReconfigScenario

    def __init__(self, sandbox: Sandbox, binary: str) -> None:
        self.authority = Authority(sandbox)
        self.client_store = self.authority.issue("client", "IP:127.0.0.1")
        super().__init__(sandbox, binary)
        # So that the first member to switch has files from a reconfiguration too.
        self.change_observer(self.last, self.first)

    def prepare_links(self) -> None:
        for member in self.ensemble:
            member.flags = [jaas.flag(member.directory, **quorum_sections(), Server=jaas.digest(user_curator="pw"))]
            store = self.authority.issue(f"server{member.sid}", "IP:127.0.0.1")
            member.settings |= self.authority.server_settings(store) | {
                "sslQuorum": "true",
                "ssl.quorum.keyStore.location": store,
                "ssl.quorum.trustStore.location": self.authority.certificate,
            }

    def start_curator(self) -> tuple[JavaApplications, Iterable[Endpoint]]:
        self.protect_mutex()
        flags = [
            jaas.flag(self.sandbox.path, Client=jaas.digest(username="curator", password="pw")),
            NO_FIPS,
            "-Dzookeeper.client.secure=true",
            "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty",
            f"-Dzookeeper.ssl.keyStore.location={self.client_store}",
            f"-Dzookeeper.ssl.trustStore.location={self.authority.certificate}",
        ]
        curator = JavaApplications(self.sandbox, self.ensemble, flags, [java.maven_classpath("netty", *java.NETTY)])
        ports = (member.port_setting("secureClientPort") for member in self.ensemble)
        return curator, [SimpleNamespace(connect_string=f"127.0.0.1:{port}") for port in ports]

    def protect_mutex(self) -> None:
        """Curator then gets the mutex only if its login counts, at whichever member it has reconnected to."""
        acl = calls.acl((calls.ALL, "sasl", "curator"))

        def is_protected() -> bool | None:
            with contextlib.suppress(Lost), contextlib.closing(calls.Caller(self.first.port)) as anonymous:
                assert anonymous.error("create", calls.create(MUTEX, acl)) in (0, NODE_EXISTS)
                assert anonymous.error("create", calls.create(f"{MUTEX}/anonymous")) == calls.NO_AUTH
                return True

        eventually(f"{MUTEX} to refuse anonymous clients", is_protected)

    def switch(self, member: Member, binary: str, how: signal.Signals, leader: Member) -> None:
        self.check_config_files(member)
        super().switch(member, binary, how, leader)
        self.check_config_files(member)
        member.wait_log("Successfully completed the authentication using SASL")

    def exercise_mixed(self) -> None:
        super().exercise_mixed()
        for leader, follower in self.both_directions():
            self.change_observer(leader, follower)

    def change_observer(self, leader: Member, follower: Member) -> None:
        """Gives the observer a vote and takes it back, each by a request through the follower."""
        [observer] = self.ensemble.observers()

        def is_changed_under_leader(role: str) -> bool:
            self.lead(leader)
            status = leader.status()
            observer.role = role
            self.scenario.reconfig(through=follower, joining=observer.line)
            self.counts["reconfigurations"] += 1
            epoch = self.scenario.config_version() >> 32
            return status.get("Mode") == "leader" and int(status["Zxid"], 16) >> 32 == epoch

        def attempt() -> bool:
            was_promoted = is_changed_under_leader("participant")
            # With three of four voters left, every commit needs the new one.
            self.fault("kills", leader, self.middle, self.middle.kill, self.middle.spawn)
            return is_changed_under_leader("observer") and was_promoted

        # A needless election may change the leader.
        eventually(f"{leader} to lead both reconfigurations", attempt)

    def check_config_files(self, member: Member) -> None:
        """Only the dynamic file names the members, so a version that cannot read that file cannot join."""
        dynamic = Path(f"{member.config.resolve()}.dynamic.{self.scenario.config_version():x}")
        eventually(
            f"{member} to name {dynamic}",
            lambda: f"dynamicConfigFile={dynamic}" in member.config.read_text().splitlines(),
        )
        assert not server_lines(member.config.read_text())
        assert server_lines(dynamic.read_text()) == self.scenario.member_lines()

    def restart_and_count(self, leader: Member, member: Member) -> Counter[int]:
        """Counts only DIFF and SNAP, by the leader's metrics."""

        def syncs() -> Counter[int]:
            metrics = eventually(f"the metrics of {leader}", leader.mntr)
            return Counter({Kind.DIFF: int(metrics["diff_count"]), Kind.SNAP: int(metrics["snap_count"])})

        before = syncs()
        self.scenario.restart(member)
        return syncs() - before

    def check_additions(self) -> None:
        for leader, follower in self.both_directions():
            self.check_hold(leader, follower)
        for member in (self.first, self.last, *self.ensemble.observers()):
            self.check_queries(member)
            self.check_handshakes(member)

    def check_handshakes(self, member: Member) -> None:
        context = self.authority.client_context(self.client_store)
        for port in (member.election_port, member.port_setting("secureClientPort")):
            with socket.create_connection(("127.0.0.1", port), PATIENCE) as plain:
                context.wrap_socket(plain).close()
