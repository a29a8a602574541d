"""Members that each have a network namespace, and a small tmpfs as a disk that can be slow, failing or full."""

import errno
import os
import re
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from ensemble.faults.network import Network, run
from harness.ensemble import Ensemble, Member
from harness.server import four_letter
from harness.types import Settings, StrPath

CLIENT_PORT, QUORUM_PORT, ELECTION_PORT = 2181, 2888, 3888
DISK_MIB = 320
FREE_BYTES_WHEN_FULL = 64 << 10

EPOCH_BEHIND_LOG = re.compile(r"The current epoch, \w+, is older than the last zxid, (\d+)")


def repair_current_epoch(directory: Path, log: str) -> bool:
    """Advances a Java server's currentEpoch to the epoch of its log, if the server's output complains about that.

    Java logs the transactions of a sync before it writes currentEpoch, and never starts again if it is killed in
    between. Its log is a prefix of that epoch's history, so an operator may safely correct the file.
    """
    if behind := EPOCH_BEHIND_LOG.search(log):
        (directory / "currentEpoch").write_text(str(int(behind[1]) >> 32))
    return bool(behind)


def repair_accepted_epoch(directory: Path) -> bool:
    """Advances a Java server's acceptedEpoch to its currentEpoch.

    Java does not retry a failed write of acceptedEpoch, and never starts again once currentEpoch is ahead ("The
    accepted epoch, 6 is less than the current epoch, 7"). A server in an epoch has accepted it, so this is safe.
    """
    try:
        accepted, current = (int((directory / name).read_text()) for name in ("acceptedEpoch", "currentEpoch"))
    except OSError, ValueError:
        return False
    if accepted < current:
        (directory / "acceptedEpoch").write_text(str(current))
    return accepted < current


class IsolatedMember(Member):
    ensemble: IsolatedEnsemble

    def __init__(self, ensemble: IsolatedEnsemble, sid: int, kind: str, role: str) -> None:
        super().__init__(ensemble, sid, kind, role, port=CLIENT_PORT)
        self.host = ensemble.network.address(sid)
        self.disk = self.directory / "disk"
        self.data = self.disk / "data"
        self.disk.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m", "none", self.disk)
        self.set_disk_faults()

    def __str__(self) -> str:
        return f"server {self.sid} ({self.kind})"

    @property
    def line(self) -> str:
        return f"server.{self.sid}={self.host}:{QUORUM_PORT}:{ELECTION_PORT}:{self.role};{self.host}:{self.port}"

    @property
    def address(self) -> tuple[str, int]:
        return self.host, self.port

    def four_letter(self, word: str) -> str | None:
        return four_letter(self.address, word, patience=1)

    def command(self) -> list[StrPath]:
        return [*self.ensemble.network.enter(self.sid), *super().command()]

    def spawn(self) -> Self:
        if self.kind != "ferrokeeper":
            directory = self.data / "version-2"
            self.ensemble.repaired_epochs += repair_current_epoch(directory, self.log())
            self.ensemble.repaired_epochs += repair_accepted_epoch(directory)
        return super().spawn()

    def must_run(self) -> None:
        if self.kind != "ferrokeeper" and not self.running() and EPOCH_BEHIND_LOG.search(self.log()):
            self.spawn()
        else:
            super().must_run()

    def fill_disk(self) -> None:
        with open(self.disk / "filler", "wb") as file:
            try:
                # In steps, because the server allocates at the same time.
                while (free := shutil.disk_usage(self.disk).free) > FREE_BYTES_WHEN_FULL:
                    size = max(4096, (free - FREE_BYTES_WHEN_FULL) // 2)
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise

    def free_disk(self) -> None:
        (self.disk / "filler").unlink(missing_ok=True)

    def save_data(self) -> None:
        """Copies the data directory out of the tmpfs, which vanishes with the mount namespace."""
        if self.data.exists():
            run("cp", "--archive", "--sparse=always", self.data, self.directory / "data")


class IsolatedEnsemble(Ensemble[IsolatedMember]):
    member = IsolatedMember

    def __init__(self, directory: Path, kinds: Sequence[str], network: Network, settings: Settings) -> None:
        self.network = network
        self.repaired_epochs = 0
        super().__init__(directory, kinds, settings=settings)

    def start(self) -> Self:
        """Starts all members at once. Any of them may lead."""
        for server in self:
            server.spawn()
        self.wait_serving()
        return self
