"""The names for values that many modules pass around. Those of the client protocol are in wire.py."""

import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

type StrPath = str | Path
# One word of a command line. A sandbox converts it with `str`, so a port or a path needs no conversion.
type Word = str | Path | int | float
type Command = Sequence[Word]
# Environment variables, which add to those of the test.
type Variables = Mapping[str, Word]
# A process that has been started. Its pipes carry text or bytes, as the caller has chosen.
type Process = subprocess.Popen[Any]
# A command that has ended, with its output.
type Completed = subprocess.CompletedProcess[str]

# The keys of zoo.cfg with their values, as in {"tickTime": 500}. The value None removes a key.
type Settings = dict[str, str | int | Path | None]

# Parsed JSON, whose structure only the program that wrote it defines.
type Json = Any
type JsonObject = dict[str, Json]


def required[T](value: T | None) -> T:
    """Returns a value that cannot be None at this point, as in `required(session.exists("/zookeeper")).czxid`.

    The error is not an AssertionError, because some loops take that as a reason to try again.
    """
    __tracebackhide__ = True
    if value is None:
        raise TypeError("a required value is None")
    return value
