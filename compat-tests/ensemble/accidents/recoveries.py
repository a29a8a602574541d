"""Loses members for good, and runs `ferrokeeper ensemble recover` on a survivor."""

import re
from collections.abc import Iterable

import pytest

from harness.ensemble import Ensemble, Member
from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.server import ferrokeeper
from harness.types import Settings, Word
from harness.waiting import eventually

RECONFIG = {"reconfigEnabled": "true", "standaloneEnabled": "false"}
READ_ONLY = pytest.mark.parametrize("is_read_only", [False, True], ids=["writable", "read-only"])


def start(sandbox: Sandbox, voters: int = 3, observers: int = 0, settings: Settings | None = None) -> Ensemble:
    """An ensemble in which every member has /kept."""
    ensemble = sandbox.ensemble(["ferrokeeper"] * voters, ["ferrokeeper"] * observers, settings)
    create(ensemble, "/kept")
    return ensemble


def create(ensemble: Ensemble, path: str) -> None:
    ensemble.leader().connect().create(path)
    ensemble.wait_equal_zxid()


def lose(*members: Member) -> None:
    for member in members:
        member.kill()
    for member in members:
        member.wipe()


def recover(member: Member, *options: Word) -> str:
    output = ferrokeeper("ensemble", "recover", member.config, "--yes", *options)
    assert "--dry-run" in options or "now start this server" in output
    return output


def refusal(sandbox: Sandbox, member: Member, *options: Word, answer: str = "yes\n") -> str:
    done = sandbox.run([FERROKEEPER, "ensemble", "recover", member.config, *options], check=False, input=answer)
    assert done.returncode == 1, done
    return done.stderr


def join_option(source: Member) -> str:
    return f"--join=127.0.0.1:{source.election_port}"


def join(member: Member, source: Member) -> Member:
    member.kill()
    assert "joined: " in recover(member, join_option(source))
    return member.spawn()


def empty(member: Member) -> str:
    member.kill()
    return ferrokeeper("recover", member.config, "--empty", "--yes")


def protect(member: Member) -> None:
    """Makes zoo.cfg read-only. Unlike a permission, this also stops root."""
    member.config.with_name("zoo.cfg.tmp").mkdir()


def listed_at(member: Member) -> set[int]:
    return {int(sid) for sid in re.findall(r"^server\.(\d+)=", member.four_letter("conf") or "", re.M)}


def wait_looking(member: Member) -> None:
    eventually(f"{member} to run without a leader", lambda: "not currently" in (member.four_letter("srvr") or ""))


def wait_znodes(members: Iterable[Member], *names: str) -> None:
    """Waits until these are the children of the root at each member."""
    for member in members:

        def children() -> set[str] | None:
            member.must_run()
            if not member.mode():
                return None
            session = member.session()
            found = set(session.children("/"))
            session.close()
            return found - {"zookeeper"}

        eventually(lambda: f"{names} at {member}, not {children()}", lambda: children() == set(names), interval=0.1)
