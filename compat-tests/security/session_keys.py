"""Key files, the phases of a change, and both kinds of session passwords, computed without the server's code."""

import hashlib
import hmac
import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

from harness import wire
from harness.sandbox import Sandbox
from harness.types import Settings

ZOOKEEPER = "zookeeper"

# A key file, or ZOOKEEPER for the passwords that Java computes without a key.
type Key = Path | Literal["zookeeper"]


def key_file(sandbox: Sandbox, name: str) -> Path:
    path = sandbox.path / f"{name}.key"
    path.write_text(hashlib.sha256(name.encode()).hexdigest() + "\n")
    return path


def keys(issue: Key | None, accept: Key | None = None) -> Settings:
    return {"sessionKey.issue": issue, "sessionKey.accept": accept}


def phases(*succession: Key) -> Iterator[Settings]:
    """The settings that lead from each key to the next."""
    for old, new in itertools.pairwise(succession):
        yield from (keys(old, new), keys(new, old), keys(new))


def derived_key(file: Path) -> bytes:
    return hashlib.pbkdf2_hmac("sha256", file.read_bytes().strip(), b"ferrokeeper session key", 100_000)


def password(key: Key, session_id: int) -> bytes:
    if key != ZOOKEEPER:
        return hmac.digest(derived_key(key), session_id.to_bytes(8, "big", signed=True), "sha256")[:16]
    state, words = session_id ^ 0xB3415C00 ^ 0x5DEECE66D, []
    for _ in range(4):
        state = (state * 0x5DEECE66D + 11) % 2**48
        words.append((state >> 16).to_bytes(4, "little"))
    return b"".join(words)


def guessed(session: wire.Session) -> wire.Session:
    """The session with the password that anybody can compute."""
    return session._replace(password=password(ZOOKEEPER, session.id))
