"""Each kind of installation under a real systemd, with the data on a volume of its own.

The commands that install, upgrade and remove are those of the handbook.
"""

import shutil
import signal

import pytest

from ensemble.vms import images
from ensemble.vms.guest import EMULATION_PATIENCE, Guest
from ensemble.vms.members import DATA, GuestEnsemble
from harness.waiting import eventually
from packages.kinds import KINDS, base_system, build, build_older, commands

pytestmark = [
    pytest.mark.release,
    pytest.mark.vms,
    pytest.mark.debootstrap,
    pytest.mark.go,
    pytest.mark.rpm,
    pytest.mark.xdist_group("vms"),
    pytest.mark.timeout(1800),
]

VOLUME = "/dev/vdb"
EXIT_BAD_CONFIGURATION, EXIT_NO_DATA_DIRECTORY = 2, 3


@pytest.fixture(scope="module")
def debian():
    return images.debian()


@pytest.fixture(scope="module")
def builds(module_sandbox):
    return {"old": build_older(module_sandbox), "new": build(module_sandbox)}


@pytest.fixture(scope="module", params=KINDS)
def kind(request):
    return request.param


@pytest.fixture(scope="module")
def initramfs(module_sandbox, builds, kind):
    packages = module_sandbox.directory("guest-packages")
    shutil.copy(base_system(module_sandbox), packages / "base.rpm")
    for name, each in builds.items():
        (packages / name).mkdir()
        shutil.copy(each.file(kind), packages / name)
    return images.initramfs(module_sandbox.directory("initramfs"), packages)


@pytest.fixture
def server(network, sandbox, debian, initramfs, kind):
    """A standalone server that systemd has started, with the znode /kept."""
    guest = Guest(sandbox, 1, initramfs, "ext4", debian)
    [server] = GuestEnsemble(sandbox, [guest])
    guest.power_on()
    guest.wait_booted()
    if kind == "rpm":
        guest.run("sudo rpm --install /packages/base.rpm")
    guest.run(f"cd /packages/new\n{commands(f'install-on-one-machine {kind}')}")
    # The Debian package also meets a volume that is not in fstab.
    guest.run(f"mount {VOLUME} {DATA}" if kind == "deb" else commands("put-the-data-on-a-volume-of-its-own"))
    assert (unit(server, "ActiveState"), unit(server, "UnitFileState")) == ("inactive", "disabled")
    server.configure()
    guest.run("systemctl enable --now ferrokeeper")
    # No retry: the unit is active only once the port is open.
    server.connect().create("/kept")
    return server


def test_package_under_systemd(server, builds, kind):
    """The steps share a guest, because Debian boots slowly in an emulator."""
    back_up(server)
    reload(server)
    crash(server)
    for name in ("old", "new"):
        change_version(server, kind, name, builds[name].program)
    # The unit is the same in all kinds.
    if kind == "deb":
        mount_late_by_script(server, {"datadir.autocreate": "false"}, EXIT_NO_DATA_DIRECTORY)
        boot_before_the_volume_in_fstab(server)
        mount_late_by_script(server, {"standaloneEnabled": "false"}, EXIT_BAD_CONFIGURATION)
    uninstall(server, kind)


def back_up(server):
    """The job works within its unit's restrictions. It reads the server's files, because that has no super user."""
    guest, home = server.guest, "/var/lib/ferrokeeper-backup"
    assert guest.run("systemctl is-enabled ferrokeeper-backup.timer || true") == "disabled"
    guest.run("echo BACKUP_OPTIONS=/etc/ferrokeeper/zoo.cfg >> /etc/default/ferrokeeper-backup")
    guest.run("systemctl start ferrokeeper-backup && systemctl enable --now ferrokeeper-backup.timer")
    assert "/kept" in guest.run(f"ferrokeeper tree find / --from {home}/data")
    as_exporter = "setpriv --reuid=nobody --regid=nogroup --clear-groups"
    guest.run(f"{as_exporter} grep '^ferrokeeper_backup_last_success.* [1-9]' {home}/ferrokeeper-backup.prom")
    guest.run(f"! {as_exporter} ls {home}/data")


def reload(server):
    server.guest.run("systemctl reload ferrokeeper")
    server.wait_log("SIGHUP: ")


def crash(server):
    server.guest.run(f"kill -KILL {unit(server, 'MainPID')}")
    assert server.wait_exits() == [signal.SIGKILL]
    assert_serves_its_data(server)


def change_version(server, kind, name, program):
    """The service restarts with the other program, and the timer stays enabled."""
    guest, local_ssh = server.guest, 'ssh() { sh -c "$2"; }'
    guest.run(f"cd /packages/{name}\n{local_ssh}\n{commands(f'set-up-an-ensemble {kind}')}\ninstall_on here $file")
    assert_serves_its_data(server)
    # The two programs differ in their size.
    assert (
        int(guest.run(f"stat --dereference --format=%s /proc/{unit(server, 'MainPID')}/exe")) == program.stat().st_size
    )
    assert guest.run("systemctl is-enabled ferrokeeper ferrokeeper-backup.timer").split() == ["enabled"] * 2
    assert unit(server, "NeedDaemonReload") == "no"


def mount_late_by_script(server, settings, exit_code):
    """With these settings the server refuses an empty directory, and the unit retries until the volume is there."""
    server.settings = settings
    server.configure()
    server.guest.run(f"systemctl stop ferrokeeper; umount {DATA}; systemctl start --no-block ferrokeeper")
    exits = server.wait_exits()
    assert not server.guest.run(f"ls {DATA}")
    server.guest.run(f"mount {VOLUME} {DATA}")
    assert_serves_its_data(server)
    server.guest.run("journalctl --sync")
    assert set(exits + server.take_exits()) == {exit_code}


def boot_before_the_volume_in_fstab(server):
    """With the default settings the server would start empty, so the unit must wait."""
    guest, server.settings = server.guest, {}
    server.configure()
    guest.run(f"echo {VOLUME} {DATA} ext4 nofail,x-systemd.device-timeout=0 > /etc/fstab; sync")
    guest.cut_power()
    guest.power_on(has_disk=False)
    guest.wait_booted()
    # After this, only the volume holds the unit back.
    guest.run("systemctl start network-online.target")
    assert guest.run("systemctl list-jobs --no-legend ferrokeeper.service").split()[-2:] == ["start", "waiting"]
    assert not guest.run(f"ls {DATA}")
    guest.attach_disk()
    assert_serves_its_data(server)
    guest.run("rm /etc/fstab; systemctl daemon-reload")


def uninstall(server, kind):
    server.guest.run(commands(f"uninstall {kind}"))
    if kind == "deb":
        server.guest.run("dpkg --purge ferrokeeper")
    server.guest.run(f"ls {DATA}/version-2/log.* /var/lib/ferrokeeper-backup/data/*; journalctl --sync")
    assert not server.guest.run("find /etc/systemd -name 'ferrokeeper*'")
    assert server.four_letter("ruok") is None
    assert "ferrokeeper" not in server.guest.run("systemctl list-timers --no-legend")


def assert_serves_its_data(server):
    def serves():
        return server.mode() and unit(server, "ActiveState") == "active"

    eventually(f"{server} to serve", serves, EMULATION_PATIENCE, interval=1)
    assert server.session().exists("/kept")


def unit(server, key):
    return server.guest.run(f"systemctl show --value --property={key} ferrokeeper")
