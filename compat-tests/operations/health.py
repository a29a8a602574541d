"""Asks `ferrokeeper ensemble` for its verdict, and has members that are configured as most sites do."""

import json
from collections.abc import Iterable
from typing import Any

from harness.ensemble import Ensemble, Member
from harness.ports import free_port
from harness.preload import preload_library
from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.server import Server
from harness.types import Completed, JsonObject, Settings, StrPath, Variables, Word
from harness.waiting import eventually
from harness.wire import Address

OURS = ["ferrokeeper"] * 3
EXIT_CODES = {"healthy": 0, "slow": 1, "degraded": 1, "unavailable": 3}


class UsualMember(Member):
    """As in the usual zoo.cfg: the server.N lines have no client port, and only `srvr` is whitelisted."""

    @property
    def line(self) -> str:
        return super().line.partition(";")[0]

    def default_settings(self) -> Settings:
        return super().default_settings() | {"clientPort": self.port, "4lw.commands.whitelist": None}


class UsualEnsemble(Ensemble[UsualMember]):
    member = UsualMember


class MemberOnOwnHost(UsualMember):
    def __init__(self, ensemble: Ensemble, sid: int, *arguments: Any, **options: Any) -> None:
        super().__init__(ensemble, sid, *arguments, **options)
        self.host = f"127.0.0.{sid + 1}"

    @property
    def line(self) -> str:
        return super().line.replace("127.0.0.1", self.host)

    @property
    def address(self) -> Address:
        return self.host, self.port

    def default_settings(self) -> Settings:
        return super().default_settings() | {"clientPortAddress": self.host}


def run(sandbox: Sandbox, *arguments: Word, **options: Any) -> Completed:
    return sandbox.run([FERROKEEPER, "ensemble", *arguments], check=False, **options)


def shown(
    sandbox: Sandbox, server: StrPath, health: str, states: list[str], *arguments: Word, **options: Any
) -> JsonObject:
    """Repeats the command until it shows this verdict and these states, and returns the JSON."""
    results = []

    def matches() -> bool:
        done = run(sandbox, "--server", server, "--output", "json", *arguments, **options)
        results.append(result := json.loads(done.stdout))
        assert done.returncode == EXIT_CODES[result["health"]]
        return result["health"] == health and [member["state"] for member in result["members"]] == states

    eventually(lambda: f"{health} with {states}, and not {results[-1]}", matches)
    return results[-1]


def out_of_reach(members: Iterable[Server]) -> Variables:
    """The environment of a command whose connections to these members' client ports are refused."""
    closed = free_port()
    redirects = "".join(f" {member.port}:{closed}" for member in members)
    return {"LD_PRELOAD": preload_library("redirect"), "REDIRECTS": redirects}
