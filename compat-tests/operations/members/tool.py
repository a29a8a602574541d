"""Runs `ferrokeeper ensemble` against a member."""

from harness.project import FERROKEEPER
from harness.server import SUPER_PASSWORD
from harness.waiting import eventually

AUTH = f"digest:{SUPER_PASSWORD}"
RECONFIG = {"reconfigEnabled": "true", "standaloneEnabled": "false"}


class Tool:
    def __init__(self, sandbox, server, auth=AUTH):
        self.sandbox, self.server, self.auth = sandbox, server, auth

    def command(self, *arguments):
        auth = ["--auth", self.auth] if self.auth else []
        return [FERROKEEPER, "ensemble", *arguments, "--server", self.server.connect_string, *auth]

    def until(self, arguments, is_expected):
        """On a starved machine a member may miss the tool's timeout, and the tool then refuses for that reason."""
        runs = []

        def attempt():
            runs.append(self.sandbox.run(self.command(*arguments), check=False))
            return is_expected(runs[-1])

        eventually(lambda: f"another result than {runs[-1]}", attempt, interval=0.5)
        return runs[-1]

    def succeeds(self, *arguments):
        return self.until(arguments, lambda done: done.returncode == 0)

    def refuses(self, why, *arguments):
        def is_refused(done):
            assert done.returncode == 1, done
            return why in done.stderr

        return self.until(arguments, is_refused)
