"""Drives Applications.java: writers with the stock Java client, and Curator's locks. The benchmark does too."""

import contextlib
import json

from ensemble.elections.audit import Writes, holders
from ensemble.java_client import JavaClient, curator_classpath
from harness.waiting import eventually


def connect_string(members):
    return ",".join(member.connect_string for member in members)


class JavaApplications(JavaClient):
    def __init__(self, sandbox, ensemble, flags=(), libraries=()):
        classpath = ":".join([curator_classpath(), *libraries])
        super().__init__(sandbox, "elections/Applications.java", classpath, ensemble, flags)

    def command(self, *words):
        response = self.call(" ".join(map(str, words)))
        assert not response.startswith("error "), response
        return json.loads(response)

    def add_writer(self, path, members, session_ms, interval_ms, *options):
        """Connects a writer for an existing path. The options:

        in_order         tries the members in the given order
        watches          counts the znodes of all writers beside `path`, by a recursive watch
        resends_blindly  sends every failed write again
        """
        self.command("writer", path, connect_string(members), session_ms, interval_ms, *options)

    def add_latch(self, name, path, members, session_ms):
        """Returns when the participant is in the latch's queue."""
        self.command("latch", name, path, connect_string(members), session_ms)

    def add_mutex(self, name, path, members, session_ms):
        """Takes an InterProcessMutex again and again. The recipe is exclusive only if the session never expires."""
        self.command("mutex", name, path, connect_string(members), session_ms)

    @contextlib.contextmanager
    def mutexes_paused(self):
        self.command("pause-mutexes")
        yield
        self.command("resume-mutexes")

    def start(self):
        self.command("start")

    def reset_pauses(self):
        self.command("reset-pauses")

    def stop(self):
        """Waits for the responses to all writes, and for their watch events."""
        self.command("stop")

    def writes(self):
        return {record["path"]: Writes(**record) for record in self.command("writers")}

    def holders(self, path):
        return holders(self.command("leadership"), path)

    def wait_holder(self, path, name):
        eventually(
            lambda: f"{name} to hold {path}: {self.holders(path)}",
            lambda: any(name in names for names in self.holders(path)),
            interval=0.1,
        )
