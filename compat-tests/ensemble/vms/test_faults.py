"""Faults of whole machines, under the workload whose history is checked. SEED chooses the blocks that a disk loses."""

import contextlib
import time

import pytest

from ensemble.histories.checkers import sequences
from ensemble.histories.recorders import Locker, Register, SessionChurn
from ensemble.vms import images
from ensemble.vms.disk import Flushes
from ensemble.vms.guest import Guest
from ensemble.vms.members import GuestEnsemble
from ensemble.workload import NEMESIS, Workload
from harness import trees
from harness.project import SEED
from harness.server import EXIT_DISK_FAILED
from harness.session import NoServer, Unknown, Violation
from harness.waiting import PATIENCE, eventually

pytestmark = [pytest.mark.release, pytest.mark.vms, pytest.mark.xdist_group("vms"), pytest.mark.timeout(1800)]

# Eager clients would leave an emulated processor no time to boot, or to elect.
PROFILE = NEMESIS._replace(
    clients=dict.fromkeys(NEMESIS.clients, 1) | {Locker: 2, Register: 2},
    pace_s=0.2,
    session_ms=40_000,
    read_timeout_s=4,
    extra_back_off_s=1,
    expiry_s=PATIENCE,
)
THREE_MEMBERS = ("ext4", "xfs", "ext4")
REJECTED = b"rejected by the disk"


class Rig:
    """Servers in guests with these file systems, and the running workload."""

    def __init__(self, sandbox, initramfs, file_systems, profile=PROFILE):
        guests = [Guest(sandbox, number, initramfs, kind) for number, kind in enumerate(file_systems, 1)]
        self.ensemble = GuestEnsemble(sandbox, guests)
        self.ensemble.boot(*self.ensemble)
        self.workload = Workload(profile, sandbox.path, SEED, self.addresses, lambda _: False)
        sandbox.on_close(self.workload.close)
        self.workload.start()
        self.progress()

    def addresses(self):
        return [server.address for server in self.ensemble.running()]

    def member(self, role):
        return self.ensemble.leader() if role == "leader" else self.ensemble.followers()[0]

    def progress(self):
        """Waits until all running servers serve, and the clients have made some steps."""
        self.ensemble.wait_serving()
        self.workload.progress(3)

    def cut_power(self, *servers):
        """Cuts the power of these guests during a flush."""
        disks = [server.guest.disk for server in servers]
        for disk in disks:
            disk.flushes = Flushes.HANG
        # Once most disks hang, the others may get no more writes.
        eventually("unflushed blocks", lambda: sum(disk.has_hung_flush for disk in disks) > len(disks) / 2)
        lost = {str(server.guest): server.guest.cut_power() for server in servers}
        print(f"blocks lost: {lost}")
        assert any(lost.values())

    def power_cycle(self, *servers):
        self.cut_power(*servers)
        self.ensemble.boot(*servers)
        self.progress()

    def fail_write(self, server):
        """Lets the server's disk reject the create of /rejected, which must stop the server, and restarts that."""
        server.guest.disk.rejected = REJECTED
        session = server.session()
        session.patience_s = 1

        def exits_after_a_create():
            # An election may drop the request.
            with contextlib.suppress(Unknown, NoServer):
                session.create("/rejected", REJECTED * 500)
            return server.take_exits()

        assert eventually(f"{server} to exit", exits_after_a_create) == [EXIT_DISK_FAILED]
        assert "Input/output error" in server.log()
        server.guest.disk.rejected = None
        server.spawn()
        self.progress()

    def check(self):
        self.workload.finish()
        self.workload.check_no_stale_reads()
        trees.compare(self.ensemble)
        for server in self.ensemble:
            # A repair from the other members would hide damage. A torn end of the log is no damage.
            assert set(server.quarantine()) <= {"logs"}, f"{server} has replaced its data"


@pytest.fixture(scope="module")
def initramfs(module_sandbox):
    return images.initramfs(module_sandbox.path)


@pytest.fixture
def start_rig(network, sandbox, initramfs):
    return lambda *file_systems, **options: Rig(sandbox, initramfs, file_systems, **options)


def test_power_cuts_and_a_failed_write_lose_nothing(start_rig):
    rig = start_rig(*THREE_MEMBERS)
    rig.power_cycle(rig.ensemble.leader())
    rig.fail_write(rig.ensemble.leader())
    rig.power_cycle(*rig.ensemble)
    rig.check()


def test_power_cut_loses_writes_if_the_disk_lies(start_rig):
    """The control: a power cut does drop unflushed blocks, and a checker notices."""
    rig = start_rig("ext4")
    [server] = rig.ensemble
    server.guest.disk.flushes = Flushes.LIE
    rig.progress()
    rig.workload.stop()
    server.guest.cut_power()
    rig.ensemble.boot(server)
    rig.workload.record_tree(server.session())
    with pytest.raises(Violation, match=r"acknowledged: .* but the tree has \[\]"):
        sequences.check(rig.workload.history.records)


def test_paused_guest_rejoins(start_rig):
    rig = start_rig(*THREE_MEMBERS)
    for role in ("leader", "follower"):
        server = rig.member(role)
        began, uptime_s = time.monotonic(), server.guest.uptime_s()
        server.pause()
        paused = time.monotonic()
        rig.progress()
        paused_s = time.monotonic() - paused
        server.resume()
        noticed_s = server.guest.uptime_s() - uptime_s
        assert noticed_s < time.monotonic() - began - paused_s / 2, "the guest's clock has not stood still"
        rig.progress()
    rig.check()


def test_guest_that_is_reverted_with_its_memory_rejoins(start_rig):
    """Runs without short sessions, because a reverted member reuses the ids of ended sessions, as in ZooKeeper."""
    rig = start_rig(*THREE_MEMBERS, profile=PROFILE._replace(clients=PROFILE.clients | {SessionChurn: 0}))
    for role in ("leader", "follower"):
        server = rig.member(role)
        # All guests pause, so that the server keeps its role, and acknowledges writes that it will forget.
        for each in rig.ensemble:
            each.pause()
        snapshot = server.guest.snapshot()
        for each in rig.ensemble:
            each.resume()
        rig.progress()
        rig.cut_power(server)
        rig.progress()
        server.guest.revert(snapshot)
        rig.progress()
    rig.check()


@pytest.mark.parametrize("file_system", ["ext4", "xfs"])
def test_standalone_server_does_not_trust_a_failed_write(start_rig, file_system):
    rig = start_rig(file_system)
    [server] = rig.ensemble
    rig.fail_write(server)
    assert not server.session().exists("/rejected"), "the server shows a write that is only in the page cache"
    rig.power_cycle(server)
    rig.check()
