"""Under root the tools act as the owner of the data: they follow no link to root's files, and the server can start."""

import os
import shutil
import subprocess

import pytest

from harness.needs import UNSHARE_MOUNTS
from harness.project import FERROKEEPER
from operations.service_user import AS_USER, USER, give

pytestmark = pytest.mark.root

WITHOUT_CAPABILITIES = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"]

TOOLS = [
    "recover {config} --dry-run",
    "recover {config} --empty --yes",
    "ensemble recover {config} --dry-run",
    "ensemble recover {config} --voters 1 --yes",
    "restore {backup} {config}",
    "backup {config} {home}/backup",
    "backup {config} {home}/new",
    "history {config}",
    "history {home}/data",
    "tree dump / --from {config}",
    "trial {config}",
    "config check {config}",
    "java org.apache.zookeeper.server.PurgeTxnLog {home}/data -n 3",
]
# The links of one list are planted together. Each leads to root's copy of that name, or else to another file of root's.
LINKS = [
    ["data"],
    ["data/version-2", "backup/version-2"],
    ["data/ferrokeeper"],
    ["data/ferrokeeper/quarantine"],
    ["data/ferrokeeper/log/LOCK", "backup/LOCK", "new/LOCK"],
    ["data/ferrokeeper/log/ack-mark", "data/ferrokeeper/state/db/LOG", "backup/ENSEMBLE.tmp", "new/ENSEMBLE.tmp"],
    ["zoo.cfg.tmp", "zoo.cfg.before-recovery.tmp"],
]


def contents(directory):
    """The change time also shows a new owner, and a write of the same bytes."""
    return {path: (path.stat().st_ctime_ns, path.is_file() and path.read_bytes()) for path in directory.rglob("*")}


def owners(directory):
    return {path.lstat().st_uid for path in directory.rglob("*")}


@pytest.fixture
def run(sandbox):
    """Runs a tool as root, under a strict umask."""
    sandbox.path.chmod(0o755)
    return lambda *words, wrapper=(), **options: sandbox.run([*wrapper, FERROKEEPER, *words], umask=0o077, **options)


@pytest.fixture
def member(sandbox, run):
    """A stopped member whose files belong to USER. Only root can read its backup, `backup` in the sandbox."""
    ensemble = sandbox.ensemble(["ferrokeeper"] * 2, settings={"reconfigEnabled": "true"})
    member = ensemble[1]
    member.connect().create("/precious")
    ensemble.wait_equal_zxid()
    run("backup", member.config, sandbox.path / "backup")
    for each in ensemble:
        each.stop()
    give(member.directory)
    return member


def assert_serves_as_user(sandbox, member):
    assert owners(member.data) == {USER}
    # The user may not be able to reach the build.
    member.binary = shutil.copy(FERROKEEPER, sandbox.path / "program")
    command = member.command()
    member.command = lambda: [*AS_USER, *command]
    assert member.start().connect().exists("/precious")


def plant(links, home, private):
    for name in links:
        subprocess.run(["rm", "-rf", home / name], check=True)
        (home / name).parent.mkdir(exist_ok=True)
        (home / name).symlink_to(private / name if (private / name).exists() else private / "file")
    give(home)


@pytest.mark.parametrize("links", LINKS, ids=lambda links: links[0])
def test_no_tool_follows_a_link_to_roots_files(sandbox, run, member, links):
    home, private, backup = member.directory, sandbox.path / "private", sandbox.path / "backup"
    shutil.copytree(backup, home / "backup")
    for name in ("new", "data/ferrokeeper/quarantine"):
        (home / name).mkdir(exist_ok=True)
    for ballast in home.rglob("ballast"):
        ballast.unlink()
    shutil.copytree(home, private)
    private.chmod(0o700)
    for name in ("file", "backup/LOCK"):
        (private / name).write_text("root's")

    for tool in TOOLS:
        shutil.rmtree(home)
        shutil.copytree(private, home)
        plant(links, home, private)
        words = tool.format(config=member.config, home=home, backup=backup).split()
        if words[0] == "java":
            # Gives the purge something to delete.
            for zxid in range(1, 5):
                (private / f"data/version-2/snapshot.{zxid}").write_bytes(b"\0\0\0\1/" * 20)
        before = contents(private)
        command = [sandbox.stand_in(), *words[1:]] if words[0] == "java" else [FERROKEEPER, *words]
        done = sandbox.run(command, check=False)
        assert "Usage" not in done.stderr
        assert contents(private) == before, tool
        if links[0] in ("data", "data/version-2"):
            assert "precious" not in done.stdout and "backed up" not in done.stdout, tool


@pytest.mark.parametrize("target_owner", [0, 4321], ids=["closed_parent", "third_user"])
def test_link_lends_no_rights(sandbox, run, member, target_owner):
    target = sandbox.path / "private/data"
    target.mkdir(parents=True)
    target.chmod(0o777)
    target.parent.chmod(0o700)
    give(target, target_owner)
    plant(["data"], member.directory, target.parent)
    config = member.write("standalone.cfg", f"dataDir={member.data}\nclientPort={member.port}\n")
    assert run("restore", sandbox.path / "backup", config, check=False).returncode == 1
    assert not contents(target)


@pytest.mark.parametrize("of_root", [[], ["zoo.cfg"], ["zoo.cfg", "."]], ids=len)
def test_user_starts_after_a_recovery_under_a_strict_umask(sandbox, run, member, of_root):
    member.config.chmod(0o640)
    for name in of_root:
        os.chown(member.directory / name, 0, USER)
    run("ensemble", "recover", member.config, "--voters", "1", "--yes")
    assert member.config.stat().st_mode & 0o777 == 0o640
    assert_serves_as_user(sandbox, member)


def test_roots_backup_is_restored_to_a_directory_that_does_not_exist(sandbox, run, member):
    backup = sandbox.directory("private") / "backup"
    backup.parent.chmod(0o700)
    run("backup", member.config, backup)
    assert owners(backup) == {0}
    server = sandbox.server(kind="ferrokeeper", start=False)
    server.configure()
    give(server.directory)
    run("restore", backup, server.config)
    assert_serves_as_user(sandbox, server)


def test_backup_of_a_third_user_stays_that_users(sandbox, run, member):
    backup = sandbox.path / "backup"
    give(backup, 4321)
    member.data.chmod(0o700)
    run("backup", member.config, backup, "--full")
    assert owners(backup) == {4321}
    assert "/precious" in run("tree", "dump", "/", "--from", backup).stdout


def test_data_may_lie_below_a_directory_that_only_root_enters(sandbox, run, member):
    sandbox.path.chmod(0o700)
    assert "/precious" in run("history", member.config).stdout
    run("backup", member.config, sandbox.path / "backup", "--full")
    run("recover", member.config, "--empty", "--yes")
    run("restore", sandbox.path / "backup", member.config)
    assert "/precious" in run("tree", "dump", "/", "--from", member.config).stdout
    assert owners(member.data) == {USER}


def test_roots_leftovers_are_named_before_any_change(sandbox, run, member):
    give(member.data / "version-2", 0)
    assert "/precious" in run("history", member.config).stdout
    before = contents(member.directory)
    recover = ["ensemble", "recover", member.config, "--voters", "1", "--yes"]
    refused = run(*recover, check=False)
    assert refused.returncode == 1 and contents(member.directory) == before
    sandbox.run(refused.stderr.split("`")[1].split())
    run(*recover)
    assert_serves_as_user(sandbox, member)


def test_config_check_does_not_vouch_for_the_access_of_the_user(run, member):
    assert f"access to the files for uid {USER}" in run("config", "check", member.config).stdout
    give(member.directory, 0)
    assert run("config", "check", member.config).stdout.endswith("The configuration is valid.\n")


@pytest.fixture
def on_new_volume(sandbox, run):
    """A member whose dataDir belongs to root, and has only myid."""
    member = sandbox.ensemble(["ferrokeeper"] * 3, start=False)[1]
    member.configure()
    member.data.chmod(0o755)
    return member


def check_as_user(sandbox, member):
    # The user may not be able to reach the build.
    program = shutil.copy(FERROKEEPER, sandbox.path / "program")
    return sandbox.run([*AS_USER, program, "config", "check", member.config], check=False)


def test_emptying_creates_nothing_on_a_new_volume(sandbox, run, on_new_volume):
    member = on_new_volume
    assert "help replace-disk" in run("recover", member.config, "--empty", "--yes").stdout
    assert [path.name for path in member.data.iterdir()] == ["myid"]
    os.chown(member.data, USER, USER)
    assert check_as_user(sandbox, member).stdout.endswith("The configuration is valid.\n")


def test_config_check_does_not_call_a_new_volume_valid(sandbox, run, on_new_volume):
    member = on_new_volume
    finding = f"only root may write to {member.data}"
    # The server may run as root.
    report = run("config", "check", member.config).stdout
    assert finding in report.partition("Not checked")[2] and "is valid" not in report
    refused = check_as_user(sandbox, member)
    assert refused.returncode == 2 and finding in refused.stdout.partition("Errors:")[2]

    # As after a `chown` without -R.
    (member.data / "ferrokeeper").mkdir(mode=0o755)
    os.chown(member.data, USER, USER)
    refused = run("config", "check", member.config, check=False)
    assert refused.returncode == 2 and f"{finding}/ferrokeeper" in refused.stdout.partition("Errors:")[2]

    # As after a join under root, and the same `chown`.
    (member.data / "version-2").mkdir(mode=0o755)
    refused = check_as_user(sandbox, member)
    assert refused.returncode == 2 and "Permission denied" in refused.stdout.partition("Errors:")[2]


def test_config_check_accepts_roots_volume_that_a_group_may_write(sandbox, on_new_volume):
    """Kubernetes prepares a volume in this way for `fsGroup`."""
    os.chown(on_new_volume.data, 0, USER)
    on_new_volume.data.chmod(0o2775)
    assert check_as_user(sandbox, on_new_volume).stdout.endswith("The configuration is valid.\n")


@pytest.mark.mounts
def test_failed_emptying_names_the_copy(run, member):
    # A mount point cannot be deleted.
    mount = 'mount --bind "$0" "$0" && exec "$@"'
    wrapper = [*UNSHARE_MOUNTS, "sh", "-c", mount, max(member.data.glob("version-2/snapshot.*"))]
    failed = run("recover", member.config, "--empty", "--yes", wrapper=wrapper, check=False)
    copy = member.data / "ferrokeeper/quarantine/reset"
    assert failed.returncode == 1 and f"the previous data is in {copy}." in failed.stderr

    run("recover", member.config, "--empty", "--yes")
    assert "/precious" in run("history", f"{copy}-1").stdout


def test_root_without_capabilities_reads_all_but_changes_only_its_own_data(run, member):
    assert "/precious" in run("history", member.config, wrapper=WITHOUT_CAPABILITIES).stdout
    empty = ["recover", member.config, "--empty", "--yes"]
    assert f"Run the command as user {USER}" in run(*empty, wrapper=WITHOUT_CAPABILITIES, check=False).stderr
    # As in the image's volume.
    give(member.data, 0)
    os.chown(member.data, USER, 0)
    assert "emptied" in run(*empty, wrapper=WITHOUT_CAPABILITIES).stdout
