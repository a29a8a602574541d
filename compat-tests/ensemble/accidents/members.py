"""Reads and changes a member's record, and starts members that come back after an accident."""

import time
import zlib
from collections.abc import Iterable

from harness.ensemble import Member
from harness.waiting import eventually


def wait_stored(member: Member, line: str) -> None:
    record = member.data / "version-2/ferrokeeper.identity"
    eventually(f"{line} in {record}", lambda: record.exists() and line in record.read_text().splitlines())


def start_in_order(*members: Member) -> None:
    """Gives each member time to meet those that run. Nothing shows that an election has had no result."""
    for member in members:
        member.spawn()
        eventually(f"{member} to start", lambda: member.four_letter("ruok"))
        time.sleep(1.5)


def assert_all_have(ensemble: Iterable[Member], path: str) -> None:
    for member in ensemble:
        session = member.session()
        session.sync()
        assert session.exists(path), f"{member} lacks {path}"
        session.close()


def remove_timeline(member: Member) -> None:
    """Leaves the member record as 0.3.0 writes it."""
    record = member.data / "version-2/ferrokeeper.identity"
    lines = record.read_text().splitlines(keepends=True)[1:]
    text = "".join(line for line in lines if not line.startswith("timeline="))
    record.write_text(f"crc32={zlib.crc32(text.encode()):08x}\n{text}")
