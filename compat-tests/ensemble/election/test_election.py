"""Leader election between Java servers and `election-peer`, which runs only Ferrokeeper's election code (peer/)."""

import pytest

from harness.ensemble import Member
from harness.needs import built_program
from harness.ports import free_port
from harness.waiting import eventually

pytestmark = [pytest.mark.java, pytest.mark.election_peer]


class Election:
    """A configuration in which each id can be started as a Java server or as a peer."""

    def __init__(self, sandbox, participants, observers=()):
        self.sandbox = sandbox
        settings = {"tickTime": 1000, "initLimit": 10, "syncLimit": 5}
        self.ensemble = sandbox.ensemble((), settings=settings, start=False)
        for sid in sorted((*participants, *observers)):
            self.ensemble.servers[sid] = Member(
                self.ensemble, sid, "java", "observer" if sid in observers else "participant"
            )

    def start_java(self, *sids):
        for sid in sids:
            self.ensemble[sid].spawn()

    def start_peer(self, sid, epoch=0, zxid=0):
        """If `sid` is not in the configuration, it is added for the peer only."""
        lines = [member.line for member in self.ensemble]
        if sid not in self.ensemble.servers:
            lines.append(f"server.{sid}=127.0.0.1:{free_port()}:{free_port()}")
        return Peer(self, sid, lines, epoch, zxid)

    def assert_leader(self, sid):
        assert self.ensemble[sid].wait_serving().mode() == "leader"


class Peer:
    def __init__(self, election, sid, lines, epoch, zxid):
        self.ensemble = election.ensemble
        directory = election.sandbox.directory(f"peer{sid}-")
        members = directory / "members"
        members.write_text("".join(f"{line}\n" for line in lines))
        self.output, self.skipped = directory / "stdout.log", 0
        with open(self.output, "w") as stdout:
            command = [built_program("election_peer"), sid, members, epoch, zxid]
            self.process = election.sandbox.spawn(command, log=f"peer{sid}", stdout=stdout)

    def expect(self, text):
        """Waits for this text in the peer's output. No process may exit meanwhile."""

        def printed():
            assert self.process.poll() is None, "the peer exited"
            for server in self.ensemble.running():
                server.must_run()
            return text in self.output.read_text()[self.skipped :]

        eventually(f"the peer to print {text!r}", printed)

    def skip_output(self):
        self.skipped = len(self.output.read_text())

    def kill(self):
        self.process.kill()
        self.process.wait()


def test_observer_with_the_highest_id(sandbox):
    """The peer's own connections are kept, because it has the higher id."""
    election = Election(sandbox, [1, 2], observers=[9])
    peer = election.start_peer(9)
    election.start_java(1, 2)
    peer.expect("decided Observing(ServerId(2))")
    election.assert_leader(2)


def test_observer_with_the_lowest_id(sandbox):
    """The Java servers close the peer's connections and connect back."""
    election = Election(sandbox, [2, 3], observers=[1])
    election.start_java(2, 3)
    election.start_peer(1).expect("decided Observing(ServerId(3))")
    election.assert_leader(3)


def test_vote_completes_a_quorum(sandbox):
    election = Election(sandbox, [1, 2, 3])
    peer = election.start_peer(1)
    election.start_java(3)
    peer.expect("decided Following(ServerId(3))")
    election.ensemble[3].wait_log("LEADING - LEADER ELECTION TOOK")
    # A leader sends a notification only in response to one.
    peer.kill()
    election.start_peer(1).expect("heard 3 Leading 3")


def test_higher_zxid_beats_higher_id(sandbox):
    election = Election(sandbox, [1, 2, 3])
    peer = election.start_peer(1, zxid=5)
    election.start_java(3)
    peer.expect("heard 3 Looking 1")
    peer.expect("decided Leading")


def test_late_voter_follows_the_established_leader(sandbox):
    election = Election(sandbox, [1, 2, 3])
    election.start_java(1, 2)
    election.assert_leader(2)
    election.start_peer(3, epoch=9, zxid=77).expect("decided Following(ServerId(2))")


def test_servers_outside_the_configuration_get_responses(sandbox):
    election = Election(sandbox, [2, 3])
    election.start_java(2, 3)
    election.assert_leader(3)
    for sid in (1, 9):
        peer = election.start_peer(sid)
        peer.expect("heard 3 Leading 3")
        peer.expect("heard 2 Following 3")


def test_peer_reconnects_to_a_restarted_server(sandbox):
    election = Election(sandbox, [1, 2, 3])
    peer = election.start_peer(1)
    election.start_java(3)
    peer.expect("decided Following(ServerId(3))")
    election.ensemble[3].kill()
    peer.skip_output()
    election.start_java(3)
    peer.expect("heard 3 Looking 3")
    election.start_java(2)
    election.assert_leader(3)
