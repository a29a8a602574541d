"""Runs `ferrokeeper ensemble` against a member."""

import re
from collections.abc import Callable

from harness.ensemble import Member
from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.server import SUPER_PASSWORD, Server
from harness.types import Command, Completed, Word
from harness.waiting import eventually

AUTH = f"digest:{SUPER_PASSWORD}"
RECONFIG = {"reconfigEnabled": "true", "standaloneEnabled": "false"}


class Tool:
    def __init__(self, sandbox: Sandbox, server: Server, auth: str | None = AUTH) -> None:
        self.sandbox, self.server, self.auth = sandbox, server, auth

    def command(self, *arguments: Word) -> Command:
        auth = ["--auth", self.auth] if self.auth else []
        return [FERROKEEPER, "ensemble", *arguments, "--server", self.server.connect_string, *auth]

    def until(self, arguments: Command, is_expected: Callable[[Completed], bool]) -> Completed:
        """On a starved machine a member may miss the tool's timeout, and the tool then refuses for that reason."""
        runs = []

        def attempt() -> bool:
            runs.append(self.sandbox.run(self.command(*arguments), check=False))
            return is_expected(runs[-1])

        eventually(lambda: f"another result than {runs[-1]}", attempt, interval=0.5)
        return runs[-1]

    def succeeds(self, *arguments: Word) -> Completed:
        def is_done(done: Completed) -> bool:
            # No timeout explains these, so another attempt would only hide a bug.
            assert done.returncode in (0, 1) and not re.search("the right to|refuses the change", done.stderr), done
            return done.returncode == 0

        return self.until(arguments, is_done)

    def refuses(self, why: str, *arguments: Word) -> Completed:
        def is_refused(done: Completed) -> bool:
            assert done.returncode == 1, done
            return why in done.stderr

        return self.until(arguments, is_refused)


def hand_over(sandbox: Sandbox, successor: Member) -> None:
    """Repeats the command if the leader refuses: on a starved machine the successor may lag."""
    command = [FERROKEEPER, "ensemble", "move-leader", "--server", successor.connect_string, "--to", successor.sid]
    command += ["--auth", f"digest:{SUPER_PASSWORD}"]
    eventually(
        f"{successor} to lead",
        lambda: successor.mode() == "leader" or sandbox.run(command, check=False).returncode == 0,
    )
