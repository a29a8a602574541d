"""The part of test_outages.py that runs in a network namespace."""

from harness import firewall
from harness.ensemble import Member
from harness.sandbox import Sandbox
from harness.session import EPHEMERAL
from harness.types import Settings
from harness.waiting import eventually

HOUR_MS = 3_600_000
# ZooKeeper's timeouts would replace neither an election connection nor an attempt to connect.
SETTINGS: Settings = {
    "election.failureTimeoutMs": 500,
    "quorumCnxnTimeoutMs": HOUR_MS,
    "cnxTimeout": HOUR_MS,
    "maxSessionTimeout": HOUR_MS,
}
ATTEMPTS = 10


def wait_fresh_attempts(member: Member) -> None:
    """A new socket has no backoff, and so notices the network's return at once."""
    sources = set()

    def count() -> int:
        sockets = firewall.run("ss", "-Htn", "state", "syn-sent", f"dport = {member.election_port}")
        sources.update(line.split()[2] for line in sockets.splitlines())
        return len(sources)

    eventually(f"the others to dial {member} again and again", lambda: count() >= ATTEMPTS)


def main(sandbox: Sandbox) -> None:
    firewall.run("ip", "link", "set", "lo", "up")
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=SETTINGS, start=False)
    for member in ensemble:
        member.spawn()
    sessions = {f"/lock{member.sid}": member.session(HOUR_MS) for member in ensemble}
    for path, session in sessions.items():
        session.ensure(path, flags=EPHEMERAL)
    with firewall.outage(ensemble):
        eventually("all members to lose their quorum", lambda: not any(member.mode() for member in ensemble))
        for member in ensemble:
            wait_fresh_attempts(member)
    for path, session in sessions.items():
        session.ensure(f"{path}-after")
        assert session.exists(path)


if __name__ == "__main__":
    with Sandbox("lost-packets") as sandbox:
        main(sandbox)
