"""The rollout with an observer, and with mutual TLS between the members and for Curator."""

import socket
from collections import Counter
from types import SimpleNamespace

from ensemble.elections.applications import JavaApplications
from ensemble.upgrade.packets import Kind
from ensemble.upgrade.rollout import Rollout
from harness import java
from harness.authority import Authority
from harness.waiting import PATIENCE, eventually


class TlsRollout(Rollout):
    """The relays do not decrypt, so the two versions negotiate TLS with each other, and no check can read a packet.

    The checked workload and the tools use the plaintext client ports.
    """

    OBSERVERS = ("ferrokeeper",)

    def __init__(self, sandbox, binary):
        self.authority = Authority(sandbox)
        self.client_store = self.authority.issue("client", "IP:127.0.0.1")
        super().__init__(sandbox, binary)

    def prepare_links(self):
        for member in self.ensemble:
            store = self.authority.issue(f"server{member.sid}", "IP:127.0.0.1")
            member.settings |= self.authority.server_settings(store) | {
                "sslQuorum": "true",
                "ssl.quorum.keyStore.location": store,
                "ssl.quorum.trustStore.location": self.authority.certificate,
            }

    def start_curator(self):
        flags = [
            "-Dzookeeper.client.secure=true",
            "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty",
            f"-Dzookeeper.ssl.keyStore.location={self.client_store}",
            f"-Dzookeeper.ssl.trustStore.location={self.authority.certificate}",
        ]
        curator = JavaApplications(self.sandbox, self.ensemble, flags, [java.maven_classpath("netty", *java.NETTY)])
        ports = (member.settings["secureClientPort"] for member in self.ensemble)
        return curator, [SimpleNamespace(connect_string=f"127.0.0.1:{port}") for port in ports]

    def restart_and_count(self, leader, member):
        """Counts only DIFF and SNAP, by the leader's metrics."""

        def syncs():
            metrics = eventually(f"the metrics of {leader}", leader.mntr)
            return Counter({Kind.DIFF: int(metrics["diff_count"]), Kind.SNAP: int(metrics["snap_count"])})

        before = syncs()
        self.scenario.restart(member)
        return syncs() - before

    def check_additions(self):
        for leader, follower in self.both_directions():
            self.check_hold(leader, follower)
        for member in (self.first, self.last, *self.ensemble.observers()):
            self.check_queries(member)
            self.check_handshakes(member)

    def check_handshakes(self, member):
        context = self.authority.client_context(self.client_store)
        for port in (member.election_port, member.settings["secureClientPort"]):
            with socket.create_connection(("127.0.0.1", port), PATIENCE) as plain:
                context.wrap_socket(plain).close()
