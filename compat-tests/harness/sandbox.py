"""A directory that owns what a test starts: on close every process ends, and the files stay only after a failure.

Closing fails if one of our processes has crashed: see crashes.py.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO, Any, ClassVar, Self, TypedDict, cast

from harness.crashes import EXIT_IS_JUDGED, crash_log, is_fatal, may_follow, panics
from harness.ensemble import Ensemble
from harness.project import BINARIES, FERROKEEPER, KIND, TESTS
from harness.server import Server
from harness.types import Command, Completed, Process, Settings, StrPath, Variables, Word

HANGS_AFTER_S = 3000


class Crashed(Exception):
    """One of our processes has panicked, or has ended in a way that the test did not declare."""


class RunOptions(TypedDict, total=False):
    """Options of `Sandbox.run`, for functions that pass them on. Most of those functions set `env` themselves."""

    check: bool
    input: str | None
    patience: float | None
    cwd: StrPath
    stdout: int | IO[str]
    stderr: int | IO[str]


class Sandbox:
    # A failure keeps all sandboxes that are open in this process.
    open: ClassVar[list[Sandbox]] = []

    def __init__(self, name: str) -> None:
        self.path = Path(tempfile.mkdtemp(prefix="ferrokeeper-" + re.sub(r"[^\w-]+", "_", name)[:40] + "-"))
        self.keep = False
        self._crash_log = crash_log()
        self._cleanups = contextlib.ExitStack()

    def __enter__(self) -> Self:
        Sandbox.open.append(self)
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        Sandbox.open.remove(self)
        try:
            self._cleanups.close()
        finally:
            if crashes := [*self._crash_log.take(), *panics(self.path)]:
                raise Crashed("\n".join([*crashes, f"kept in {self.path}"]))
        if not (failure or self.keep):
            shutil.rmtree(self.path)

    def on_close[*Ts](self, function: Callable[[*Ts], object], *arguments: *Ts) -> None:
        """Calls the function when the sandbox closes; the last one registered comes first."""
        self._cleanups.callback(function, *arguments)

    def directory(self, name: str) -> Path:
        """A new subdirectory: `name`, then `name2` and so on."""
        path, number = self.path / name, 1
        while path.exists():
            number += 1
            path = self.path / f"{name}{number}"
        path.mkdir()
        return path

    def server[S: Server = Server](
        self,
        settings: Settings | None = None,
        kind: str = KIND,
        *,
        start: bool = True,
        cls: type[S] = Server,  # ty: ignore[invalid-parameter-default]  # S has the same default.
        **options: Any,
    ) -> S:
        """A standalone server that serves. See `Server` for the options."""
        server = cls(self.directory("standalone"), kind, settings, **options)
        self.on_close(server.kill)
        return server.start() if start else server

    def ensemble[E: Ensemble = Ensemble](
        self,
        kinds: Sequence[str] = (KIND,) * 3,
        observers: Sequence[str] = (),
        settings: Settings | None = None,
        *,
        start: bool = True,
        cls: type[E] = Ensemble,  # ty: ignore[invalid-parameter-default]  # E has the same default.
        **options: Any,
    ) -> E:
        """An ensemble that serves, led by the first of `kinds`."""
        ensemble = cls(self.directory("ensemble"), kinds, observers, settings, **options)
        self.on_close(ensemble.kill)
        return ensemble.start() if start else ensemble

    def spawn(
        self, command: Command, *, log: str | None = None, env: Variables | None = None, **options: Any
    ) -> Process:
        """Starts a process in a group of its own, which is killed on close.

        The output goes to the file `log`.log in the sandbox, unless `stdout` or `stderr` say otherwise. `env` adds to
        the environment.
        """
        command = [str(word) for word in command]
        environment = os.environ | {key: str(value) for key, value in (env or {}).items()}
        with open(self.path / f"{log or Path(command[0]).name}.log", "ab") as file:
            defaults: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file, "cwd": self.path}
            # A group and not a session: the kernel shares the CPUs equally among sessions, whatever `nice` says.
            if not options.get("start_new_session"):
                defaults["process_group"] = 0
            process = subprocess.Popen(command, env=self._crash_log.watching(environment), **defaults | options)
        self.on_close(kill_and_judge, process)
        return process

    def run(
        self,
        command: Command,
        *,
        check: bool = True,
        input: str | None = None,
        patience: float | None = HANGS_AFTER_S,
        **options: Any,
    ) -> Completed:
        """Runs a command to its end, and returns a CompletedProcess with the output as text.

        The output passes through files, not pipes, so a child that outlives the command does not block the test.
        """
        __tracebackhide__ = True
        if not check:
            options["env"] = EXIT_IS_JUDGED | (options.get("env") or {})
        with contextlib.ExitStack() as stack:
            stdin, stdout, stderr = (
                stack.enter_context(tempfile.TemporaryFile("a+", errors="replace")) for _ in range(3)
            )
            stdin.write(input or "")
            stdin.seek(0)
            options = {"stdin": stdin, "stdout": stdout, "stderr": stderr} | options
            process = self.spawn(command, log="commands", **options)
            try:
                # pytest-timeout stops its timer at the first subtest that fails.
                process.wait(patience)
            finally:
                stdout.seek(0)
                stderr.seek(0)
                done = subprocess.CompletedProcess(process.args, process.returncode, stdout.read(), stderr.read())
                report = f"$ {' '.join(done.args)[:500]}\n{done.stdout}{done.stderr}[exit status {done.returncode}]\n"
                with open(self.path / "commands.log", "a") as log:
                    log.write(report)
        if check and done.returncode != 0:
            raise AssertionError(report if len(report) < 8000 else f"{report[:1000]}\n[...]\n{report[-7000:]}")
        return done

    def stand_in(self) -> Path:
        """A new link named java to the binary under test, alone in its directory."""
        link = self.directory("bin") / "java"
        link.symlink_to(FERROKEEPER)
        return link

    def launcher_environment(self) -> dict[str, Word]:
        """The variables with which a suite in another language starts its servers; see `harness/launch`."""
        return {
            "JVMFLAGS": os.environ.get("JVMFLAGS", ""),
            "SERVER": KIND,
            "SERVER_COMMAND": TESTS / "harness/launch",
            "WORK": self.path,
            "PYTHON": sys.executable,
        }

    def log_tails(self, files: int = 8, lines: int = 20) -> str:
        """The ends of the logs that were written last."""
        logs = [path for pattern in ("*.log", "*/*.log", "*/*/run*.log") for path in self.path.glob(pattern)]
        logs = [path for path in logs if not path.stem.isdigit() and path.stat().st_size]  # not RocksDB's
        tails = []
        for path in sorted(logs, key=lambda path: path.stat().st_mtime)[-files:]:
            with open(path, "rb") as file:
                file.seek(max(0, path.stat().st_size - 6000))
                tails += [f"==> {path} <==", *file.read().decode(errors="replace").splitlines()[-lines:]]
        return "\n".join(tails)


def kill_and_judge(process: Process) -> None:
    """Kills the group, and records if one of our programs has crashed, or has failed unseen by the test."""
    is_seen = process.returncode is not None
    kill_group(process)
    status = process.returncode
    is_declared = not is_fatal(status) if is_seen else may_follow(status, signal.SIGKILL)
    command = cast(list[str], process.args)  # as `Sandbox.spawn` has converted it
    if not is_declared and any(map(is_our_program, command)):
        crash_log().record(f"{' '.join(command)[:300]} exited with status {status}")


def is_our_program(word: str) -> bool:
    return word == FERROKEEPER or Path(word).name == "ferrokeeper" or Path(word).parent == BINARIES


def kill_group(process: Process) -> None:
    """Kills the process, and the descendants that are still in its group."""
    # An id stays reserved while its group has a member. If a process has the id although ours was reaped, the group
    # was empty and the id has been reused.
    if process.returncode is None or not Path(f"/proc/{process.pid}").exists():
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    process.wait()
