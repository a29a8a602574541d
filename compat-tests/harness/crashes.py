"""Detects that a Ferrokeeper process has panicked, or has ended in a way that its test did not declare.

A test declares an end by causing it (`stop`, `kill`), by asking for the status (`wait_exit`, `check=False`), or with
`may_exit`. No test can declare a panic or a fatal signal. There are three sources of evidence:

- The owner of a process judges its exit status: `Server`, `Sandbox`, and `Docker` for containers.
- A process that the harness did not start itself, such as a tool in a script or the server of a suite in Java, reports
  its own death through crashes.c.
- The logs are searched for panics, which also covers processes that the library does not reach.

The first two append to the crash log, which a test process shares with its descendants. Nothing is raised until a sandbox
closes, so that no retry loop can swallow the failure.
"""

import atexit
import functools
import mmap
import os
import shutil
import signal
import tempfile
from pathlib import Path

from harness.preload import preload_library
from harness.project import FERROKEEPER

FATAL_SIGNALS = {signal.Signals[f"SIG{name}"] for name in ("ABRT", "BUS", "FPE", "ILL", "SEGV", "SYS", "TRAP")}
PANIC = b"ferrokeeper is aborting"
# The environment of a process whose parent judges the exit status, so that crashes.c records only fatal signals.
EXIT_IS_JUDGED = {"HARNESS_JUDGES_EXIT": "1"}


def is_fatal(status: int) -> bool:
    """Whether an exit status stands for a fatal signal, as Python or a shell reports that."""
    return -status in FATAL_SIGNALS or status - 128 in FATAL_SIGNALS


def may_follow(status: int, sent: int) -> bool:
    """Whether a healthy process can end with this status after the signal `sent`."""
    return status in (0, -sent, 128 + sent)


class CrashLog:
    def __init__(self) -> None:
        self.path = Path(os.environ.get("HARNESS_CRASH_LOG") or self.create())
        self.taken_bytes = self.path.stat().st_size

    @staticmethod
    def create() -> Path:
        """Puts the log and the library into a directory that processes of other users can reach too."""
        directory = Path(tempfile.mkdtemp(prefix="crashes-"))
        atexit.register(shutil.rmtree, directory)
        Path(shutil.copy(preload_library("crashes"), directory)).chmod(0o755)
        path = directory / "log"
        path.touch()
        path.chmod(0o622)
        directory.chmod(0o711)
        return path

    def watching(self, environment: dict[str, str]) -> dict[str, str]:
        """Adds crashes.c to the environment of a new process."""
        libraries = [*environment.get("LD_PRELOAD", "").split(), str(self.path.with_name("crashes.so"))]
        return environment | {
            "LD_PRELOAD": " ".join(dict.fromkeys(libraries)),
            "HARNESS_CRASH_LOG": str(self.path),
            "HARNESS_PROGRAM": os.path.realpath(FERROKEEPER),
        }

    def record(self, text: str) -> None:
        with open(self.path, "a") as file:
            file.write(f"{text}\n")

    def take(self) -> list[str]:
        """The lines since the last call in this process."""
        new = self.path.read_bytes()[self.taken_bytes :]
        self.taken_bytes += len(new)
        return new.decode(errors="replace").splitlines()


crash_log = functools.cache(CrashLog)


def panics(directory: Path) -> list[str]:
    """Describes the first panic of each log below the directory."""
    paths = (Path(parent, name) for parent, _, names in os.walk(directory) for name in names)
    return [f"{path}: {panic}" for path in paths if path.suffix in (".log", ".out") and (panic := first_panic(path))]


def first_panic(path: Path) -> str | None:
    """The message and the start of the backtrace, or None."""
    if not path.is_file() or not path.stat().st_size:
        return None
    with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as log:
        start = log.find(PANIC)
        return log[start : start + 2000].decode(errors="replace") if start >= 0 else None
