"""Runs every command that has `--output json` against servers of the same release, and collects the fields."""

import json
import subprocess
import time
from collections.abc import Callable, Sequence
from typing import Any, Unpack

from ensemble.upgrade.promises import Interface, json_fields
from harness.ensemble import Ensemble
from harness.sandbox import RunOptions, Sandbox, kill_group
from harness.server import SUPER_PASSWORD
from harness.session import EPHEMERAL, SEQUENTIAL
from harness.types import Command, Completed, Json, JsonObject, Process, Word, required
from harness.waiting import eventually
from security import calls

# How long a fault lasts: a multiple of the thresholds for a pause and for a slow request.
FAULT_MS = 1500
# The events that the tour causes. Each has its own fields, and a busy machine may add others.
EVENTS = (
    *("started", "elected", "joined_leader", "learner_joined", "handed_over"),
    *("reconfigured", "drained", "undrained", "outage", "alarm_raised"),
)
# Those that print nothing are left out.
SHELL = (
    *("create -p /c/d", "set /c value", "get /c", "stat /c", "ls -s /c", "ls -R /c", "ls --limit 1 /", "getAcl /c"),
    *("setAcl /c world:anyone:cdrwa", "sync /c", "getAllChildrenNumber /c", "listquota /a", "whoami", "version"),
    *("config", "delete /c/d", "deleteall /c"),
)


class JsonTour:
    """Needs three members with `reconfigEnabled` and disk faults. `interface` gets the result: see promises.py."""

    def __init__(self, sandbox: Sandbox, binary: str, ensemble: Ensemble) -> None:
        self.sandbox, self.binary, self.ensemble = sandbox, binary, ensemble
        self.env = {
            "FERROKEEPER_SERVER": ensemble[1].connect_string,
            "FERROKEEPER_AUTH": f"digest:{SUPER_PASSWORD}",
            "TMPDIR": sandbox.directory("tmp"),
        }
        self.interface: Interface = {}
        self.commands: set[str] = set()

    def visit_all(self) -> None:
        self.znodes()
        self.shell()
        self.files()
        self.maintenance()
        self.dev()
        # A stopped member fills the fields for errors, warnings and alarms.
        self.ensemble[3].stop()
        self.ensemble.leader().wait_alarm("no_spare_voter")
        self.diagnoses()

    def znodes(self) -> None:
        self.ask("create", "/a/b", "value", "--parents")
        self.ask("set", "/a/b", "other")
        for command in ("get", "stat", "ls", "tree du", "tree find"):
            self.ask(command, "/a")
        self.ask("ls", "/a", "--recursive")
        dump = self.ask("tree dump", "/a", unfilled=[".zxid"])
        self.ask("rm", "/a", "--recursive")
        self.ask("tree load", "-", "--dry-run", input=dump)
        self.ask("tree load", "-", input=dump)
        self.ask("bench", "get", "--ops", 10, "--warmup", 0, "--connections", 1, "--nodes", 1)
        self.ask("digest", "user", input="password")

        writer = calls.Caller(self.ensemble[2].port)
        watch = self.spawn("watch", "/a/b", "--once")
        change = lambda: writer.do("setData", calls.set_data("/a/b"))
        eventually("a watch event", lambda: change() and watch.poll() is not None, interval=0.2)
        self.record_line("watch", watch)

    def shell(self) -> None:
        self.run("cli", "setquota", "-n", 9, "/a")
        for line in SHELL:
            word, *arguments = line.split()
            self.ask(f"cli {word}", *arguments)
        self.ask("cli getEphemerals", unfilled=[".ephemerals[]"])
        self.record("cli", [json.loads(self.run("cli", "get", "/missing", check=False).stderr)])

    def files(self) -> None:
        member, directory = self.ensemble[1], self.sandbox.directory("files")
        self.ask("backup", directory / "backup")
        self.ask("history", member.config)
        self.ask("report", cwd=directory)
        # Without Java and a capture, the verdict is "inconclusive". The keys of these objects are texts and hosts.
        objects = [".kinds.", ".java_faults.", ".deliberate.", ".clients.", ".counts.digests.unchecked."]
        self.ask(
            "trial",
            member.config,
            status=4,
            select=lambda report: report | {"counts": {"digests": report["counts"].get("digests")}},
            unfilled=[*objects, ".differences[]", ".blockers[]"],
        )

    def maintenance(self) -> None:
        def lead_undrained() -> None:
            self.ask("ensemble drain", 1, "--undo")
            self.ask("ensemble move-leader", "--to", 1)

        self.ask("ensemble drain", 1, "--over", "1s", before=lead_undrained)
        lead_undrained()
        self.ask("ensemble rebalance", "--over", "1s")
        self.ask("ensemble add", 4, "127.0.0.1:1:2", "--client-port", 3, "--wait", 0)
        self.ask("ensemble remove", 4, unfilled=[".role"])
        self.ask("log-level set", "debug")
        self.ask("log-level reset")

    def dev(self) -> None:
        dev = self.spawn("dev", "--port", 0, "--members", 1)
        port = int(self.record_line("dev", dev)["connect"].partition(":")[2])
        clients = []
        connect = lambda: clients.append(calls.Caller(port))
        self.ask("dev lose-request", "/lost")
        self.ask("dev status", before=connect)
        self.ask("dev disconnect", "all", before=connect)
        self.ask("dev delay", "1ms")
        self.ask("dev heal")
        self.ask("dev stop")
        assert dev.wait() == 0

    def diagnoses(self) -> None:
        self.ask("ensemble", status=1, unfilled=[".members[].relayed_by", ".members[].sync_percent"])
        self.ask("status", unfilled=[".long_nodes"])
        self.ask("log-level", status=1)

        holder = calls.Caller(self.ensemble[1].port, calls.ALICE)
        holder.create("/a/b/lock-", b"alice", EPHEMERAL | SEQUENTIAL)
        self.ask("lock", "/a/b", unfilled=[".locks_below[]"])
        self.ask("lock", "/a", unfilled=[".participants[]"])
        load = self.spawn("bench", "get", "--rate", 200, "--seconds", 3600, "--connections", 1, "--nodes", 1)
        self.ask("top", "--once")
        kill_group(load)

        def freeze_and_stall() -> None:
            member = self.ensemble[2]
            member.pause()
            time.sleep(FAULT_MS / 1000)
            member.resume()
            member.set_disk_faults(slow_ms=FAULT_MS)
            holder.do("setData", calls.set_data("/a"))
            member.set_disk_faults()

        def by_event(response: JsonObject) -> JsonObject:
            events = {name: [each for each in response["events"] if each["event"] == name] for name in EVENTS}
            return response | {"events": events}

        self.ask("slow", before=freeze_and_stall)
        self.ask("events", select=by_event)
        self.ask("session kill", hex(holder.session.id))
        self.ask("session", hex(holder.session.id))

    def ask(
        self,
        command: str,
        *arguments: Word,
        status: int = 0,
        before: Callable[[], object] | None = None,
        select: Callable[[Json], Json] | None = None,
        unfilled: Sequence[str] = (),
        **options: Any,
    ) -> str:
        """Repeats a command until it exits with `status`, and has given every field a value. Returns the last output.

        `before()` runs before each attempt, and `select(document)` returns what to record. `unfilled` has the paths
        that may lack a value: only their names are compared, and nothing below them.
        """
        documents, done = [], None
        lacking = lambda: [
            path for path, types in fields(documents, unfilled).items() if not types and path not in unfilled
        ]

        def attempt() -> bool:
            nonlocal done
            if before:
                before()
            done = self.run(command, *arguments, check=False, **options)
            if done.returncode != status:
                return False
            lines = [json.loads(line) for line in done.stdout.splitlines()]
            documents.extend(map(select, lines) if select else lines)
            return bool(documents) and not lacking()

        eventually(lambda: f"exit code {status}, and values for {lacking()}: {done}", attempt, interval=0.5)
        self.record(command, documents, unfilled)
        return required(done).stdout

    def record(self, command: str, documents: list[Json], unfilled: Sequence[str] = ()) -> None:
        self.commands.add(command)
        for path, types in fields(documents, unfilled).items():
            self.interface.setdefault(f"json {command}: {path}", set()).update(types)

    def record_line(self, command: str, process: Process) -> Json:
        document = json.loads(required(process.stdout).readline())
        assert all(json_fields([document]).values()), f"a field has no value: {document}"
        self.record(command, [document])
        return document

    def run(self, command: str, *arguments: Word, **options: Unpack[RunOptions]) -> Completed:
        return self.sandbox.run(self.command_line(command, arguments), env=self.env, **options)

    def spawn(self, command: str, *arguments: Word) -> Process:
        process = self.sandbox.spawn(self.command_line(command, arguments), env=self.env, stdout=subprocess.PIPE)
        self.sandbox.on_close(required(process.stdout).close)
        return process

    def command_line(self, command: str, arguments: Command) -> Command:
        # The shell takes options only before its own command.
        first, *rest = command.split()
        return [self.binary, first, "--output", "json", *rest, *arguments]


def fields(documents: list[Json], unfilled: Sequence[str]) -> Interface:
    found = json_fields(documents)
    filled = {path: types for path, types in found.items() if not path.startswith(tuple(unfilled))}
    return filled | {path: set() for path in unfilled if path in found}
