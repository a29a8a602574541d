"""A member may stop only on evidence: what the checks cannot tell is unknown, and what can decay is tried."""

import contextlib
import os
import shutil
import socket
from pathlib import Path

import pytest

from harness.authority import Authority
from harness.ensemble import Ensemble, Member
from harness.needs import UNSHARE_MOUNTS
from harness.ports import free_port
from harness.project import FERROKEEPER
from harness.waiting import PATIENCE, eventually
from operations.restarts.machines import notes, verdict
from operations.restarts.sleeping_faults import edit, restart

pytestmark = pytest.mark.extended

NOBODY = 65534
OURS = ["ferrokeeper"] * 3
WAIT = ("--wait", f"{PATIENCE}s")


def assert_forbidden(sandbox, member, outlook, reason):
    def is_as_expected():
        has_passed, output = verdict(sandbox, member.ensemble, "--may-stop", member.sid)
        assert not has_passed, output
        return output["members"][member.sid - 1]["restart"] == outlook and reason in notes(output)

    eventually(f"{outlook}: {reason}", is_as_expected)


def restart_with_permission(sandbox, member):
    has_passed, output = verdict(sandbox, member.ensemble, *WAIT, "--may-stop", member.sid)
    assert has_passed, output
    restart(member)


def test_members_edited_by_hand_are_unknown_and_healthy(sandbox):
    ensemble = sandbox.ensemble(OURS)
    ensemble[1].edit({f"server.{sid}": f"127.0.0.1:{free_port()}:{free_port()}" for sid in (3, 4, 5)})
    assert_forbidden(sandbox, ensemble[1], "unknown", "the change of server.3, server.4, server.5 ")
    command = [FERROKEEPER, "ensemble", "--server", ensemble.connect_string]
    output = sandbox.run([*command, *WAIT]).stdout
    assert output.startswith("HEALTHY") and "MAY STOP  server 2, server 3\n" in output
    gate = lambda: sandbox.run([*command, "--may-stop", 1], check=False)
    eventually("the way to go on", lambda: (done := gate()).returncode == 1 and "leave out --may-stop" in done.stderr)
    restart_with_permission(sandbox, ensemble[2])


def test_reconfiguration_is_in_force_and_the_old_file_is_not(sandbox):
    ensemble = sandbox.ensemble(OURS, ["ferrokeeper"], {"reconfigEnabled": "true", "skipACL": "yes"})
    ensemble[1].port = free_port()
    change = ("reconfig", "-add", ensemble[1].line, "-remove", 4)
    sandbox.run([FERROKEEPER, "cli", "--server", ensemble[3].connect_string, *change])
    ensemble[4].stop()
    restart_with_permission(sandbox, ensemble[1])
    ensemble[2].configure()
    assert_forbidden(sandbox, ensemble[2], "unknown", "the change of server.4 ")


def test_another_directory_at_the_same_path_is_unknown(sandbox):
    ensemble = sandbox.ensemble(OURS, start=False)
    member = ensemble[1]
    member.data.symlink_to(sandbox.directory("volume"))
    ensemble.start()
    other = sandbox.directory("volume")
    shutil.copy(member.data / "myid", other)
    member.may_exit = True
    member.data.unlink()
    member.data.symlink_to(other)
    assert_forbidden(sandbox, member, "unknown", "the change of dataDir")


class MemberWithoutPrivileges(Member):
    def command(self):
        return ["setpriv", "--bounding-set=-all", "--inh-caps=-all", *super().command()]


class EnsembleWithoutPrivileges(Ensemble):
    member = MemberWithoutPrivileges


@pytest.mark.root
def test_files_of_another_user_count_if_the_start_needs_them(sandbox):
    member = sandbox.ensemble(OURS, cls=EnsembleWithoutPrivileges)[1]
    for name, mode in [("ferrokeeper/state/LOCK", 0o644), ("version-2/currentEpoch", 0o600)]:
        (member.data / name).chmod(mode)
        os.chown(member.data / name, NOBODY, NOBODY)
        assert_forbidden(sandbox, member, "stays out", "")
        os.chown(member.data / name, 0, 0)

    for snapshot in member.data.glob("version-2/snapshot.*"):
        snapshot.chmod(0o644)
        os.chown(snapshot, NOBODY, NOBODY)
    restart_with_permission(sandbox, member)


@pytest.mark.root
@pytest.mark.mounts
def test_start_on_a_full_disk_is_unknown(sandbox):
    # The disk must outlive the member's processes, so another process holds the mount.
    point = sandbox.directory("disk")
    mount = 'mount -t tmpfs -o size=64m none "$0" && mkdir "$0/data" && exec sleep infinity'
    holder = sandbox.spawn([*UNSHARE_MOUNTS, "sh", "-c", mount, point])
    ensemble = sandbox.ensemble(OURS, start=False)
    member = ensemble[1]
    member.data = Path(f"/proc/{holder.pid}/root{point}/data")
    eventually("the disk", member.data.exists)
    assert verdict(sandbox, ensemble.start(), *WAIT, "--may-stop", 1)[0]

    def verdict_on_a_full_disk():
        """The member may free some space meanwhile."""
        with contextlib.suppress(OSError), open(member.data.with_name("filler"), "ab") as filler:
            filler.write(bytes(64 << 20))
        has_passed, output = verdict(sandbox, ensemble, "--may-stop", 1)
        return "cannot write" in notes(output) and (has_passed, output)

    has_passed, output = eventually("a check on the full disk", verdict_on_a_full_disk)
    assert not has_passed and "its disk is full" in notes(output)
    # The running member could not store an epoch, so the others must still stay.
    assert [each["restart"] for each in output["members"]] == ["unknown", "loses quorum", "loses quorum"]
    member.stop()
    assert member.start().mode() == "follower"


def test_memory_limit_must_hold_the_tree(sandbox):
    member = sandbox.ensemble(OURS)[1]
    session = member.session()
    for number in range(50):
        session.create(f"/{number}", bytes(1_000_000))
    member.edit({"memory.limit": "64m"})
    assert_forbidden(sandbox, member, "unknown", "the change of memory.limit")
    member.edit({"memory.limit": "1g"})
    restart_with_permission(sandbox, member)


def test_ports_that_the_member_holds_itself(sandbox):
    member = sandbox.ensemble(OURS, admin=True)[1]
    for port in (member.port, member.quorum_port):
        member.edit({"admin.serverPort": port})
        assert_forbidden(sandbox, member, "stays out", "taken")
    member.edit({"admin.serverPort": member.admin_port})
    edit(member.config, f";127.0.0.1:{member.port}", f";{member.port}")
    assert_forbidden(sandbox, member, "unknown", "the change of clientPort")


def test_leader_needs_the_port_for_observers_after_its_restart(sandbox):
    ensemble = sandbox.ensemble(OURS, admin=True, start=False)
    for member in ensemble:
        member.settings["observerMasterPort"] = free_port()
    leader = ensemble.start().leader()
    leader.edit({"admin.serverPort": leader.settings["observerMasterPort"]})
    assert_forbidden(sandbox, leader, "stays out", "taken")


def test_leader_stays_while_another_process_has_a_quorum_port(sandbox):
    ensemble = sandbox.ensemble(OURS)
    with socket.create_server(("127.0.0.1", ensemble[2].quorum_port)):
        assert_forbidden(sandbox, ensemble[3], "loses quorum", "server 2: could not lead")
        restart_with_permission(sandbox, ensemble[2])
    restart_with_permission(sandbox, ensemble[3])


@pytest.mark.openssl
def test_expired_certificate_for_clients_forbids_the_restart_unless_that_repairs_it(sandbox):
    authority = Authority(sandbox)
    issue = lambda days: authority.issue("server", "IP:127.0.0.1", days)
    ensemble = sandbox.ensemble(OURS, start=False)
    member = ensemble[1]
    member.settings = authority.server_settings(issue(30))
    context = authority.client_context(authority.issue("client", "DNS:client"))

    def connect():
        with socket.create_connection(("127.0.0.1", member.settings["secureClientPort"]), PATIENCE) as plain:
            context.wrap_socket(plain).close()

    ensemble.start()
    issue(-1)
    assert_forbidden(sandbox, member, "stays out", "expired")
    assert "is expired" in sandbox.run([FERROKEEPER, "config", "check", member.config]).stdout
    restart(member)
    with pytest.raises(OSError, match="expired"):
        connect()
    assert_forbidden(sandbox, member, "stays out", "expired")
    issue(30)
    restart_with_permission(sandbox, member)
    connect()


def test_stopped_observer_blocks_no_voter(sandbox):
    ensemble = sandbox.ensemble(OURS, OURS[:2])
    ensemble[4].stop()
    for sid in (1, 3):
        restart_with_permission(sandbox, ensemble[sid])
    for options in (("--wait", "0s"), ("--may-stop", 4), ("--may-stop", 5)):
        assert not verdict(sandbox, ensemble, *options)[0]


def test_observer_of_a_follower_is_unchecked(sandbox):
    ensemble = sandbox.ensemble(OURS, OURS[:1], start=False)
    ensemble[1].settings = ensemble[4].settings = {"observerMasterPort": free_port()}
    has_passed, output = verdict(sandbox, ensemble.start(), *WAIT, "--may-stop", 4)
    assert has_passed and [member["restart"] for member in output["members"]] == ["may stop"] * 3 + ["unchecked"]
