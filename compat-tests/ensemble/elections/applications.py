"""Drives Applications.java: writers with the stock Java client, and Curator's locks. The benchmark does too."""

import contextlib
import json
from collections.abc import Generator, Iterable, Sequence

from ensemble.elections.audit import Writes, holders
from ensemble.java_client import Endpoint, JavaClient, curator_classpath
from harness.ensemble import Ensemble
from harness.sandbox import Sandbox
from harness.types import Json, Word
from harness.waiting import eventually


def connect_string(members: Iterable[Endpoint]) -> str:
    return ",".join(member.connect_string for member in members)


class JavaApplications(JavaClient):
    def __init__(
        self, sandbox: Sandbox, ensemble: Ensemble, flags: Sequence[str] = (), libraries: Iterable[str] = ()
    ) -> None:
        classpath = ":".join([curator_classpath(), *libraries])
        super().__init__(sandbox, "elections/Applications.java", classpath, ensemble, flags)

    def command(self, *words: Word) -> Json:
        response = self.call(" ".join(map(str, words)))
        assert not response.startswith("error "), response
        return json.loads(response)

    def add_writer(
        self, path: str, members: Iterable[Endpoint], session_ms: int, interval_ms: int, *options: str
    ) -> None:
        """Connects a writer for an existing path. The options:

        in_order         tries the members in the given order
        watches          counts the znodes of all writers beside `path`, by a recursive watch
        resends_blindly  sends every failed write again
        """
        self.command("writer", path, connect_string(members), session_ms, interval_ms, *options)

    def add_latch(self, name: str, path: str, members: Iterable[Endpoint], session_ms: int) -> None:
        """Returns when the participant is in the latch's queue."""
        self.command("latch", name, path, connect_string(members), session_ms)

    def add_mutex(self, name: str, path: str, members: Iterable[Endpoint], session_ms: int) -> None:
        """Takes an InterProcessMutex again and again. The recipe is exclusive only if the session never expires."""
        self.command("mutex", name, path, connect_string(members), session_ms)

    @contextlib.contextmanager
    def mutexes_paused(self) -> Generator[None]:
        self.command("pause-mutexes")
        yield
        self.command("resume-mutexes")

    def start(self) -> None:
        self.command("start")

    def reset_pauses(self) -> None:
        self.command("reset-pauses")

    def stop(self) -> None:
        """Waits for the responses to all writes, and for their watch events."""
        self.command("stop")

    def writes(self) -> dict[str, Writes]:
        return {record["path"]: Writes(**record) for record in self.command("writers")}

    def holders(self, path: str) -> list[frozenset[str]]:
        return holders(self.command("leadership"), path)

    def wait_holder(self, path: str, name: str) -> None:
        eventually(
            lambda: f"{name} to hold {path}: {self.holders(path)}",
            lambda: any(name in names for names in self.holders(path)),
            interval=0.1,
        )
