"""Where things are, and which server is under test."""

import contextlib
import fcntl
import os
import shutil
from collections.abc import Callable, Generator
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
ROOT = TESTS.parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").absolute()
# Downloads and generated files that outlive a run.
CACHE = Path(os.environ.get("COMPAT_CACHE") or TARGET / "compat").absolute()
# `run` copies the release binaries here, because tests that call cargo replace the originals.
BINARIES = CACHE / "bin"
FERROKEEPER = str(Path(os.environ.get("FERROKEEPER") or BINARIES / "ferrokeeper").absolute())

# The kind of server that a test gets unless it names one. SERVER=java checks the tests themselves.
KIND = os.environ.get("SERVER", "ferrokeeper")
IS_JAVA = KIND != "ferrokeeper"

# Determines the generated inputs and faults of all tests.
SEED = int(os.environ.get("SEED") or 1)


@contextlib.contextmanager
def lock(name: str) -> Generator[None]:
    """Excludes the other test processes that use this cache."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / f"{name}.lock", "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def cached(name: str, key: object, fill: Callable[[Path], object]) -> Path:
    """A directory of the cache. `fill(directory)` runs unless the directory was filled for the same `key` before."""
    directory = CACHE / name
    stamp = directory / ".key"
    with lock(name):
        if not stamp.exists() or stamp.read_text() != repr(key):
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir()
            fill(directory)
            stamp.write_text(repr(key))
    return directory
