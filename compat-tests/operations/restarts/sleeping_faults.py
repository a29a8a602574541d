"""The table of faults that sleep until a restart, and the program that carries out the verdict for one of them.

The highest id leads. Every member that may stop is restarted, and must leave a quorum and come back. Then a member that
may not stop is restarted too, and that must go wrong.
"""

import contextlib
import itertools
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from harness.authority import Authority
from harness.ensemble import Member
from harness.sandbox import Sandbox
from harness.types import Settings
from harness.waiting import PATIENCE, eventually
from operations.restarts import machines
from operations.restarts.machines import ELECTION, QUORUM, Machine, Machines, may_stop, verdict


class Fault(NamedTuple):
    plant: Callable[[Machines], object]
    may_stop: set[int]
    reason: str
    fails_at: int | None = 1  # whose restart wakes the fault; None if the permitted restarts leave a healthy ensemble
    voters: int = 3
    settings: Settings = {}
    is_on_tmpfs: bool = False  # the data of server 1


def edit(path: Path, old: str, new: str) -> None:
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def other_authority(member: Machine) -> Authority:
    return Authority(member.authority.sandbox)


def load_foreign_certificates(*members: Machine) -> None:
    authority = other_authority(members[0])
    for member in members:
        member.renew_certificate(authority)
        member.reload_certificates()


def repair_only_the_file(zk: Machines) -> None:
    load_foreign_certificates(zk[2])
    zk[2].renew_certificate(zk[2].authority)


def add_log_directory(zk: Machines) -> None:
    write_at(zk[1])
    zk[1].wait_logged()
    edit(zk[1].config, "dataDir=", f"dataLogDir={zk[1].directory}/logs\ndataDir=")


def forbid_writes(member: Machine) -> None:
    member.may_exit = True
    (member.data / "version-2").chmod(0o500)


def use_up_inodes(member: Machine) -> None:
    member.may_exit = True
    with contextlib.suppress(OSError):
        for number in itertools.count():
            (member.data / f"other-{number}").touch()


FAULTS = {
    # Firewalls
    "election_ports_drop": Fault(lambda zk: [each.block(ELECTION) for each in zk], set(), "no response", 3),
    "election_port_drops_one_follower": Fault(lambda zk: zk[1].block(ELECTION, zk[2]), set(), "port of server 1"),
    "election_port_rejects_the_leader": Fault(lambda zk: zk[1].block(ELECTION, zk[3], "REJECT"), set(), "refused"),
    "quorum_ports_of_followers_drop": Fault(
        lambda zk: [zk[sid].block(QUORUM) for sid in (1, 2)], {1, 2}, "quorum port", 3
    ),
    "quorum_port_of_the_leader_rejects": Fault(lambda zk: zk[3].block(QUORUM, action="REJECT"), set(), "refused"),
    "quorum_ports_reject": Fault(lambda zk: [each.block(QUORUM, action="REJECT") for each in zk], set(), "refused", 3),
    "one_of_five_is_unreachable": Fault(
        lambda zk: zk[1].block(ELECTION, action="REJECT"), {2, 3, 4}, "port of server 1", voters=5
    ),
    # Names
    "name_of_the_leader_is_gone": Fault(lambda zk: edit(zk[1].hosts, "zk3", "gone"), {2, 3}, "does not resolve"),
    "own_name_is_gone": Fault(lambda zk: edit(zk[1].hosts, "zk1", "gone"), {2, 3}, "an address"),
    "own_name_has_moved": Fault(lambda zk: edit(zk[1].hosts, ".1 zk1", ".9 zk1"), {2, 3}, "an address"),
    # Certificates
    "foreign_certificates_are_loaded": Fault(lambda zk: load_foreign_certificates(*zk), set(), "TLS", 3),
    "foreign_certificate_on_disk": Fault(lambda zk: zk[1].renew_certificate(other_authority(zk[1])), {2, 3}, "TLS"),
    "foreign_certificate_only_in_memory": Fault(repair_only_the_file, {2}, "TLS", None),
    "expired_certificate": Fault(lambda zk: zk[1].renew_certificate(zk[1].authority, days=-1), {2, 3}, "TLS"),
    "certificate_of_another_host": Fault(lambda zk: zk[1].renew_certificate(zk[1].authority, "DNS:x"), {2, 3}, "TLS"),
    "wrong_trust_store": Fault(
        lambda zk: shutil.copy(other_authority(zk[1]).certificate, zk[1].trusted), {2, 3}, "TLS"
    ),
    "step_to_tls_is_skipped": Fault(
        lambda zk: edit(zk[1].config, "portUnification=true", "sslQuorum=true"),
        {2, 3},
        "after that server's restart",
        settings={"sslQuorum": None, "portUnification": "true"},
    ),
    # Passwords
    "wrong_password": Fault(lambda zk: edit(zk[1].jaas, 'password="pw"', 'password="hush"'), {2, 3}, "own restart"),
    "wrong_account": Fault(lambda zk: edit(zk[1].jaas, 'member="pw"', 'member="hush"'), {2, 3}, "server's restart"),
    # Files
    "invalid_setting": Fault(lambda zk: edit(zk[1].config, "tickTime=", "tickTime=hush"), {2, 3}, "invalid"),
    "myid_is_gone": Fault(lambda zk: (zk[1].data / "myid").unlink(), {2, 3}, "myid"),
    "myid_of_another_member": Fault(lambda zk: edit(zk[1].data / "myid", "1", "2"), {2, 3}, "another server"),
    "empty_key_store": Fault(lambda zk: zk[1].keys.write_text(""), {2, 3}, "key store"),
    "jaas_file_is_gone": Fault(lambda zk: zk[1].jaas.unlink(), {2, 3}, "missing"),
    "logs_are_not_moved": Fault(add_log_directory, {2, 3}, "misplaced"),
    # Permissions
    "unreadable_configuration": Fault(lambda zk: zk[1].config.chmod(0), {2, 3}, "unreadable"),
    "unreadable_key_store": Fault(lambda zk: zk[1].keys.chmod(0), {2, 3}, "forbidden"),
    "follower_cannot_store_an_epoch": Fault(lambda zk: forbid_writes(zk[1]), set(), "cannot write", 3),
    "follower_has_no_free_inode": Fault(lambda zk: use_up_inodes(zk[1]), set(), "cannot write", 3, is_on_tmpfs=True),
}


def write_at(member: Member) -> None:
    with contextlib.closing(member.session()) as session:
        session.ensure(f"/after-{sum(each.runs for each in member.ensemble)}-at-{member.sid}")


def restart(member: Member) -> None:
    member.stop()
    write_at(member.ensemble.leader())
    write_at(member.start())


def is_out(member: Machine) -> bool:
    return not member.running() or bool(member.alarms().keys() & {"no_quorum", "synchronising"})


def carry_out(sandbox: Sandbox, fault: Fault) -> None:
    ensemble = machines.start(sandbox, fault.voters, fault.settings, fault.is_on_tmpfs)
    wait = lambda *options: verdict(sandbox, ensemble, "--wait", f"{PATIENCE}s", *options)
    assert may_stop(wait()[1]) == set(ensemble.servers)
    fault.plant(ensemble)

    def is_as_expected() -> bool:
        """On a starved machine a verdict may be too careful, but none may be too bold."""
        has_passed, output = verdict(sandbox, ensemble, "--wait", "0s")
        assert not has_passed and output["health"] == "degraded" and may_stop(output) <= fault.may_stop, output
        assert "hush" not in str(output) and str(sandbox.path) not in str(output), "anybody may read a report"
        return may_stop(output) == fault.may_stop and fault.reason in output["summary"]

    eventually("the expected verdict", is_as_expected)
    for sid in sorted(fault.may_stop):
        assert wait("--may-stop", sid)[0]
        restart(ensemble[sid])
    if fault.fails_at is None:
        assert wait()[0]
        return
    assert not verdict(sandbox, ensemble, "--may-stop", fault.fails_at)[0]
    ensemble[fault.fails_at].stop()
    ensemble[fault.fails_at].may_exit = True
    ensemble[fault.fails_at].spawn()
    eventually("the fault to strike", lambda: any(map(is_out, ensemble)), interval=0.2)


if __name__ == "__main__":
    with Sandbox("members") as sandbox:
        carry_out(sandbox, FAULTS[sys.argv[1]])
