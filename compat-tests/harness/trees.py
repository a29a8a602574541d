"""Checks that the members of an ensemble agree: znodes with data, ACL and stat, ephemerals, config and digests."""

import contextlib
import re
from collections.abc import Collection, Sequence
from pathlib import Path

from harness.ensemble import Ensemble, Member
from harness.server import SUPER_PASSWORD, Server
from harness.session import CHILDREN2, GET, GET_ACL, SESSION_EXPIRED, Session, SessionLost, Violation
from harness.types import required
from harness.waiting import PATIENCE, eventually
from harness.wire import NO_NODE, Connection, Lost, Request, Response, Stat, text

CONFIG = "/zookeeper/config"
JAVA_RECEIVED_SNAPSHOT = "Getting a snapshot from leader"
RECEIVED_SNAPSHOT = re.compile(rf"{JAVA_RECEIVED_SNAPSHOT}|\bSNAP\b")
BATCH = 200  # outstanding requests

# The data, the ACL and the stat of each znode, by path. An entry of an ACL has permissions, a scheme and an id.
type Tree[Data = bytes | None] = dict[str, tuple[Data, list[tuple[int, str, str]], Stat]]
# The result of `normal`, in which the data of CONFIG is a set of lines.
type NormalTree = Tree[bytes | frozenset[str] | None]


class Changed(Exception):
    """A znode disappeared while the tree was read, because a session expired."""


def pipelined(connection: Connection, requests: Sequence[Request]) -> list[Response]:
    """Sends a list of (opcode, body), and returns the (error, reply) of each."""
    replies = []
    for start in range(0, len(requests), BATCH):
        part = requests[start : start + BATCH]
        xids = [connection.send(*request) for request in part]
        replies += [connection.receive(xid) for xid in xids]
    return replies


def dump(connection: Connection) -> Tree:
    """{path: (data, ACL, stat)} of the server's tree."""
    tree, level = {}, ["/"]
    while level:
        requests = []
        for path in level:
            requests += [(GET, text(path) + b"\0"), (GET_ACL, text(path)), (CHILDREN2, text(path) + b"\0")]
        replies, deeper = pipelined(connection, requests), []
        for number, path in enumerate(level):
            parts = []
            for error, reply in replies[3 * number : 3 * number + 3]:
                if error == NO_NODE:
                    raise Changed(path)
                if error == SESSION_EXPIRED:
                    raise SessionLost(f"the session expired while reading {path}")
                if error:
                    raise Violation(f"reading {path}: error {error}")
                parts.append(reply)
            data, stat = parts[0].blob(), parts[0].stat()
            acl = [(parts[1].take(">i"), parts[1].text(), parts[1].text()) for _ in range(parts[1].take(">i"))]
            names = sorted(parts[2].text() for _ in range(parts[2].take(">i")))
            tree[path] = data, acl, stat
            deeper += [f"{path.rstrip('/')}/{name}" for name in names]
        level = deeper
    return tree


def members(config: bytes | None) -> frozenset[str]:
    """The lines of a configuration. Their order differs between servers."""
    return frozenset(config.decode().split("\n")) if config else frozenset()


def normal(tree: Tree) -> NormalTree:
    """The tree without the fields that may differ between members."""
    data, acl, stat = tree[CONFIG]
    # Each member writes this znode locally, with its own clock.
    return {**tree, CONFIG: (members(data), acl, stat._replace(mtime=0, length=0))}


def ephemerals(server: Server) -> dict[str, set[str]]:
    """{session id: paths of its ephemeral znodes}, from the four-letter command `dump`."""
    found, owner = {}, None
    for line in (server.four_letter("dump") or "").partition("Sessions with Ephemerals")[2].splitlines()[1:]:
        if line.startswith("0x"):
            owner = line.rstrip(":")
        elif line.startswith("\t/"):
            found.setdefault(owner, set()).add(line.strip())
    return found


def digests(server: Server) -> dict[str, str]:
    """{zxid: line} of the server's digest history, from the four-letter command `hash`."""
    found = {}
    for line in (server.four_letter("hash") or "").splitlines():
        parts = line.split()
        if len(parts) >= 2:
            found[parts[0]] = line.strip()
    return found


def wrong_tree(server: Server) -> Path | None:
    """The directory with a wrong tree that the server has replaced, or None."""
    return next(server.data.glob("ferrokeeper/quarantine/diverged"), None)


def compare(ensemble: Ensemble, repaired: Collection[Member] = ()) -> int:
    """Compares all running members at one zxid, and returns the number of znodes. Needs a pause in the writes.

    A repair would hide a difference, so only the members in `repaired` may have replaced a wrong tree.
    """
    sessions: dict[Member, Session] = {}
    try:

        def dumps() -> tuple[dict[Member, NormalTree], dict[Member, dict[str, set[str]]]] | None:
            try:
                for server in ensemble.running():
                    if server not in sessions:
                        sessions[server] = Session(lambda at=server.address: [at], 60_000, auth=SUPER_PASSWORD)
                    sessions[server].sync()
                before = ensemble.wait_equal_zxid()
                found = {}
                for server, session in sessions.items():
                    # The others would be idle for as long as all the dumps take.
                    for each in sessions.values():
                        each.ping()
                    session.sync()
                    found[server] = normal(dump(required(session.connection)))
            except Changed:
                return None
            except Lost:
                for session in sessions.values():
                    session.lose()
                return None
            except SessionLost:  # On a starved machine, one wait can outlast the timeout.
                close_all(sessions)
                return None
            owned = {server: ephemerals(server) for server in sessions}
            # Retry if a session expired meanwhile.
            return (found, owned) if {server.zxid() for server in sessions} == {before} else None

        found, owned = eventually("a pause in the writes", dumps, 3 * PATIENCE)
        reference = next(iter(found))
        for server in found:
            different(reference, found[reference], server, found[server])
            if owned[server] != owned[reference]:
                raise AssertionError(
                    f"ephemerals by `dump`: {reference}: {owned[reference]}, {server}: {owned[server]}"
                )
        compare_digests(ensemble)
        for server in sessions:
            if server not in repaired and wrong_tree(server):
                raise AssertionError(f"{server} has replaced a tree that differed: {wrong_tree(server)}")
        return len(found[reference])
    finally:
        close_all(sessions)


def close_all(sessions: dict[Member, Session]) -> None:
    for session in sessions.values():
        with contextlib.suppress(AssertionError):
            session.close()
    sessions.clear()


def different(one: Server, one_tree: NormalTree, other: Server, other_tree: NormalTree) -> None:
    paths = [path for path in sorted(one_tree.keys() | other_tree.keys()) if one_tree.get(path) != other_tree.get(path)]
    if paths:
        lines = [f"{path}\n    {one_tree.get(path)}\n    {other_tree.get(path)}" for path in paths[:5]]
        raise AssertionError(f"the trees of {one} and {other} differ in {len(paths)} znodes:\n  " + "\n  ".join(lines))


def compare_digests(ensemble: Ensemble) -> None:
    """Checks that no member counted a digest mismatch, and that the digest histories agree where they overlap."""
    history = {}
    for server in ensemble.running():
        # Debian's 3.8.0 computes some digests wrongly, and does not log how it was synchronized.
        if server.kind == "debian":
            continue
        mismatches = int(server.mntr().get("digest_mismatches_count", 0))
        # Mismatches from catching up, before the first comparison of this process, are tolerated. A snapshot from the
        # leader is fuzzy, and transactions that are replayed on top of it count as mismatches. Java 3.8 also logs wrong
        # digests for a DIFF, and reads them at its next start. For the same reasons, a Java server's digest history
        # up to that point is ignored. Only Java is excused again after a later snapshot.
        snapshots = server.log().count(JAVA_RECEIVED_SNAPSHOT) if server.kind != "ferrokeeper" else 0
        if server.excused_at != (server.runs, snapshots):
            server.excused_at = server.runs, snapshots
            caught_up = server.runs > 1 or RECEIVED_SNAPSHOT.search(server.log())
            server.excused = mismatches if caught_up else 0
            server.forgotten = server.zxid() if caught_up and server.kind != "ferrokeeper" else 0
        if mismatches > server.excused:
            raise AssertionError(f"{server} counted {mismatches} digest mismatches")
        for zxid, line in digests(server).items():
            if int(zxid.rstrip(":"), 16) <= server.forgotten:
                continue
            first, other = history.setdefault(zxid, (line, server))
            if line != first:
                raise AssertionError(f"digests at {zxid}: {other}: {first}, {server}: {line}")
