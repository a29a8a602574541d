"""An ensemble under the workload, which a test puts through failures and reconfigurations."""

import contextlib
from typing import Any

from ensemble.workload import SCENARIO, Profile, Workload
from harness import trees
from harness.ensemble import Ensemble, Member
from harness.project import SEED
from harness.sandbox import Sandbox
from harness.server import SUPER_PASSWORD, Server
from harness.session import DATA_CHANGED, Session, SessionLost, Unknown
from harness.trees import CONFIG
from harness.types import Settings, required
from harness.waiting import eventually
from harness.wire import Address

# Errors of reconfig.
MARSHALLING_ERROR, BAD_ARGUMENTS, NEW_CONFIG_NO_QUORUM, NO_AUTH, RECONFIG_DISABLED = -5, -8, -13, -102, -123


def connected(server: Server, timeout_ms: int = 30_000, **options: Any) -> Session:
    """A session that is connected to this server."""
    session = server.session(timeout_ms, **options)
    session.connect()
    return session


def super_session(server: Server) -> Session:
    return connected(server, auth=SUPER_PASSWORD)


def server_lines(config: str) -> set[str]:
    return {line for line in config.splitlines() if line.startswith("server.")}


class Scenario:
    def __init__(self, sandbox: Sandbox, ensemble: Ensemble, profile: Profile = SCENARIO) -> None:
        self.ensemble = ensemble
        self.members = list(ensemble)  # the servers in the current configuration
        self.workload = Workload(profile, ensemble.directory, SEED, self.ports, self.is_java_leader)
        sandbox.on_close(self.workload.close)
        self.workload.start()
        self.progress(1)

    def ports(self) -> list[int]:
        return [server.port for server in self.members if server.process]

    def is_java_leader(self, port: Address | None) -> bool:
        """A Java leader handles a sync from its own clients like a read, and may not have applied a write that a follower
        has already acknowledged. An ensemble of only Java servers shows this once in a few thousand syncs under load."""
        server = next(server for server in self.ensemble if server.port == port)
        # A leader that was deposed at the time of the read may have stopped serving by now.
        return server.kind != "ferrokeeper" and server.mode() in ("leader", None)

    def progress(self, steps: int = 5) -> None:
        self.workload.progress(steps)

    def restart(self, *servers: Member) -> None:
        """Starts stopped servers, and waits until all running servers serve."""
        for server in servers:
            server.spawn()
        self.ensemble.wait_serving()

    def wait_quorum_lost(self) -> None:
        eventually("all servers to stop serving", lambda: not any(server.mode() for server in self.ensemble.running()))

    def compare_trees(self) -> None:
        self._pause_and_compare()
        self.workload.resume()

    def finish(self) -> None:
        """Stops the workload, checks its invariants, and compares the trees."""
        self.progress()
        znodes = self._pause_and_compare()
        self.workload.finish()
        trees.compare(self.ensemble)
        print(f"{znodes} znodes")

    def _pause_and_compare(self) -> int:
        self.ensemble.wait_serving()
        self.workload.pause()
        return trees.compare(self.ensemble)


class ReconfigScenario(Scenario):
    """A scenario with an admin session that reconfigures the ensemble."""

    SETTINGS: Settings = {"reconfigEnabled": "true", "standaloneEnabled": "false"}
    admin: Session | None = None

    def followers(self) -> list[Member]:
        return [server for server in self.ensemble.followers() if server in self.members]

    def member_lines(self) -> set[str]:
        return {member.line for member in self.members}

    def config(self) -> str:
        """The committed configuration. Replaces the admin session if it expired while the test was waiting."""
        try:
            if self.admin:
                self.admin.sync()
        except SessionLost:
            self.admin = None
        if self.admin is None:
            self.admin = Session(self.ports, 60_000, auth=SUPER_PASSWORD)
            self.admin.sync()
        data, stat = self.admin.get_existing(CONFIG)
        config = data.decode()
        assert (stat.version, stat.mzxid) == (-1, int(config.rpartition("version=")[2], 16))
        return config

    def config_version(self) -> int:
        return int(self.config().rpartition("version=")[2], 16)

    def reconfig(self, through: Member | None = None, **request: Any) -> None:
        """Sends a request whose result must be `self.members`, and waits until all members serve with that result."""
        self.config()
        admin = required(self.admin)
        session = super_session(through) if through else admin
        admin.get(CONFIG, watch=True)
        admin.take_events()
        reconnects = admin.reconnects
        # The response is lost if the change restarts the leader or the client's server.
        with contextlib.suppress(Unknown):
            result = session.reconfig(**request)
            assert not isinstance(result, int), f"reconfig {request} failed with error {result}"
            config, stat = result
            assert server_lines(config) == self.member_lines()
            assert config.endswith(f"\nversion={stat.mzxid:x}")
        if through:
            session.lose()
        self.wait_committed()
        admin = required(self.admin)  # `config` may have replaced the session.
        if admin.reconnects == reconnects:
            assert [event[:2] for event in admin.take_events()] == [(DATA_CHANGED, CONFIG)]
        self.wait_applied()
        self.ensemble.wait_serving(*self.members)
        self.progress(3)

    def wait_committed(self) -> None:
        eventually(
            lambda: f"the configuration {self.member_lines()}; a client reads {self.config()}",
            lambda: server_lines(self.config()) == self.member_lines(),
        )

    def is_applied(self) -> bool:
        return all(server_lines(member.four_letter("conf") or "") == self.member_lines() for member in self.members)

    def wait_applied(self) -> None:
        eventually(
            lambda: (
                "every member to apply the configuration:\n"
                + "\n".join(f"{member}: {member.four_letter('conf')}" for member in self.members)
            ),
            self.is_applied,
        )

    def start_joiner(self, kind: str, role: str = "participant") -> Member:
        """Starts a server that syncs with the leader, but is not in the configuration yet."""
        server = self.ensemble.add(kind, role)
        server.configure([*self.members, server])
        server.spawn()
        self.wait_learning(server)
        return server

    def wait_learning(self, server: Member) -> None:
        """Waits until a server outside the configuration serves as a non-voting follower or an observer."""

        def serves() -> bool:
            server.must_run()
            return server.mode() in ("follower", "observer")

        eventually(f"{server} to serve without a vote", serves)

    def join(self, server: Member, through: Member | None = None) -> Member:
        self.members.append(server)
        self.reconfig(through, joining=server.line)
        return server

    def leave(self, server: Member, through: Member | None = None) -> None:
        self.members.remove(server)
        self.reconfig(through, leaving=str(server.sid))

    def retire(self, server: Member) -> None:
        """Stops a former member for good."""
        server.stop()
        del self.ensemble.servers[server.sid]

    def finish(self) -> None:
        self.config()
        required(self.admin).close()
        super().finish()
