"""Key files, the phases of a change, and both kinds of session passwords, computed without the server's code."""

import hashlib
import hmac
import itertools

ZOOKEEPER = "zookeeper"


def key_file(sandbox, name):
    path = sandbox.path / f"{name}.key"
    path.write_text(hashlib.sha256(name.encode()).hexdigest() + "\n")
    return path


def keys(issue, accept=None):
    return {"sessionKey.issue": issue, "sessionKey.accept": accept}


def phases(*succession):
    """The settings that lead from each key to the next."""
    for old, new in itertools.pairwise(succession):
        yield from (keys(old, new), keys(new, old), keys(new))


def derived_key(file):
    return hashlib.pbkdf2_hmac("sha256", file.read_bytes().strip(), b"ferrokeeper session key", 100_000)


def password(key, session_id):
    if key != ZOOKEEPER:
        return hmac.digest(derived_key(key), session_id.to_bytes(8, "big", signed=True), "sha256")[:16]
    state, words = session_id ^ 0xB3415C00 ^ 0x5DEECE66D, []
    for _ in range(4):
        state = (state * 0x5DEECE66D + 11) % 2**48
        words.append((state >> 16).to_bytes(4, "little"))
    return b"".join(words)


def guessed(session):
    """The session with the password that anybody can compute."""
    return session._replace(password=password(ZOOKEEPER, session.id))
