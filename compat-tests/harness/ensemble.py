"""An ensemble of any mix of Ferrokeeper and Java servers."""

import re
import shutil
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, ClassVar, Generic, Self, TypeVar, cast

from harness.ports import free_ports
from harness.server import SUPER_DIGEST, Server, four_letter
from harness.types import Settings, StrPath
from harness.waiting import eventually

# In the log of a member that closes connections, because an election has outlasted their hold.
OVERDUE = "no contact with a quorum"

SETTINGS: Settings = {
    "tickTime": 500,
    "initLimit": 40,
    "syncLimit": 10,
    # So long that a starved machine causes no election, and syncLimit applies. Java ignores the setting.
    "election.failureTimeoutMs": 60000,
    "minSessionTimeout": 1000,
    "maxSessionTimeout": 60000,
    "DigestAuthenticationProvider.superDigest": SUPER_DIGEST,
    "extendedTypesEnabled": "true",
}


class Member(Server):
    """A server of an ensemble. Its own `settings` override those of the ensemble."""

    def __init__(self, ensemble: Ensemble, sid: int, kind: str, role: str = "participant", **options: Any) -> None:
        super().__init__(ensemble.directory / f"server{sid}", kind, **options)
        self.ensemble, self.sid, self.role = ensemble, sid, role
        self.quorum_port, self.election_port = free_ports(2)
        # For trees.py: digest mismatches that were counted while a snapshot was completed.
        self.excused_at: tuple[int, int] | None = None
        self.excused = 0
        self.forgotten = 0

    def __str__(self) -> str:
        return f"server {self.sid} ({self.kind}, {self.role}, client port {self.port})"

    @property
    def line(self) -> str:
        """The member's line in zoo.cfg and in a reconfig request."""
        return f"server.{self.sid}=127.0.0.1:{self.quorum_port}:{self.election_port}:{self.role};127.0.0.1:{self.port}"

    def default_settings(self) -> Settings:
        return self.ensemble.settings

    def configure(self, members: Iterable[Member] | None = None) -> None:
        """Writes myid, and zoo.cfg with these members or with all of the ensemble."""
        for file in self.directory.glob("zoo.cfg*"):
            file.unlink()
        super().configure()
        with open(self.config, "a") as file:
            file.writelines(f"{member.line}\n" for member in members or self.ensemble)
        self.write_myid()

    def write_myid(self) -> None:
        self.data.mkdir(parents=True, exist_ok=True)
        (self.data / "myid").write_text(f"{self.sid}\n")

    def wipe(self) -> None:
        """Deletes everything but myid."""
        super().wipe()
        self.write_myid()

    def replace(self, kind: str, keep_data: bool = False) -> None:
        """Puts another implementation in the place of the stopped server, with a new zoo.cfg."""
        assert self.process is None, f"{self} is running"
        self.kind = kind
        if not keep_data:
            shutil.rmtree(self.data)
        self.configure()

    def take_over(self, kind: str) -> None:
        """Puts another implementation in the place of the stopped server, with its zoo.cfg and without data."""
        self.wipe()
        self.kind = kind

    def wait_position(self, voter: Member, zxid: int) -> None:
        """Waits until this member has stored that the voter has reached the zxid, and so would detect older data."""

        def position() -> int:
            record = (self.data / "version-2/ferrokeeper.identity").read_text()
            found = re.search(rf"reached=.*\b{voter.sid}:(\d+)", record)
            return int(found[1]) if found else 0

        eventually(f"{self} to store the position {zxid:#x} of {voter}", lambda: position() >= zxid)

    def four_letter(self, word: str) -> str | None:
        # A member without a quorum may accept the connection and never respond.
        return four_letter(self.address, word)

    def must_run(self) -> None:
        """Restarts a Java server that hit a known defect of 3.9, as a supervisor would.

        The defect: if the role ends while the CommitProcessor has applied a transaction and not yet cached it for
        learners, the server finds a gap in that cache and exits. The server loses nothing.
        """
        if self.kind != "ferrokeeper" and not self.running():
            log = self.log()
            if "Committed proposal cached out of order" in log and "fastForwardDataBase" in log:
                print(f"{self} exited during its own shutdown, and is restarted")
                self.spawn()
        super().must_run()


# The class of an ensemble's members. It is covariant, so that a function for an `Ensemble` takes every subclass too.
M = TypeVar("M", bound=Member, default=Member, covariant=True)


class Ensemble(Generic[M]):
    """The first of `kinds` gets the highest id among the participants, and so leads at first.

    `settings` go into every member's zoo.cfg, and `options` to every `Server`. For members of another class, a
    subclass of `Ensemble[ThatClass]` sets `member = ThatClass`.
    """

    member: ClassVar[type[Member]] = Member

    def __init__(
        self,
        directory: StrPath,
        kinds: Sequence[str],
        observers: Sequence[str] = (),
        settings: Settings | None = None,
        **options: Any,
    ) -> None:
        self.directory = Path(directory)
        self.directory.mkdir(parents=True, exist_ok=True)
        self.settings = SETTINGS | (settings or {})
        self.options = options
        self.servers: dict[int, M] = {}
        for kind in reversed(kinds):
            self.add(kind)
        for kind in observers:
            self.add(kind, "observer")

    def add(self, kind: str, role: str = "participant") -> M:
        """Adds a member that is not started, and that the running members do not know."""
        sid = max(self.servers, default=0) + 1
        self.servers[sid] = cast(M, self.member(self, sid, kind, role, **self.options))
        return self.servers[sid]

    def __iter__(self) -> Iterator[M]:
        return iter(list(self.servers.values()))

    def __getitem__(self, sid: int) -> M:
        return self.servers[sid]

    @property
    def connect_string(self) -> str:
        return ",".join(server.connect_string for server in self)

    def participants(self) -> Sequence[M]:
        return [server for server in self if server.role == "participant"]

    def observers(self) -> Sequence[M]:
        return [server for server in self if server.role == "observer"]

    def running(self) -> Sequence[M]:
        return [server for server in self if server.process]

    def start(self) -> Self:
        """Starts a bare majority first, so that the highest id leads, and then the others."""
        participants = self.participants()
        for server in reversed(participants[-(len(participants) // 2 + 1) :]):
            server.spawn()
        first = participants[-1]
        self.wait_serving(first)
        assert len(participants) == 1 or first.mode() == "leader", f"{first} should lead, and is {first.mode()}"
        for server in self:
            if server.process is None:
                server.spawn()
        self.wait_serving()
        return self

    def wait_serving(self, *servers: Member) -> None:
        """Waits until these members (default: all that run) serve in their roles."""
        wanted = servers or [server for server in self.running() if not server.paused]

        def serves(server: Member) -> bool:
            mode = server.mode()
            return mode not in (None, "read-only") and (mode == "observer") == (server.role == "observer")

        def all_serve() -> bool:
            for server in wanted:
                server.must_run()
            return all(map(serves, wanted))

        eventually(lambda: "members to serve: " + ", ".join(f"{server}: {server.mode()}" for server in self), all_serve)

    def leader(self) -> M:
        """Waits until exactly one member leads, and returns that member."""

        def only_leader() -> M | None:
            leaders = [server for server in self.running() if server.mode() == "leader"]
            return leaders[0] if len(leaders) == 1 else None

        return eventually("a leader", only_leader)

    def followers(self) -> Sequence[M]:
        leader = self.leader()
        return [server for server in self.participants() if server is not leader and server.process]

    def wait_equal_zxid(self) -> int:
        """Waits until all running members report one zxid, and returns that zxid. Needs a pause in the writes.

        Afterwards the Ferrokeeper members also have that zxid in their files.
        """

        def common_zxid() -> int | None:
            zxids = {server.zxid() for server in self.running()}
            return zxids.pop() if len(zxids) == 1 and -1 not in zxids else None

        zxid = eventually(
            lambda: "equal zxids: " + ", ".join(f"{server}: {server.zxid():#x}" for server in self.running()),
            common_zxid,
        )
        for server in self.running():
            server.wait_logged()
        return zxid

    def kill(self) -> None:
        for server in self:
            server.kill()
