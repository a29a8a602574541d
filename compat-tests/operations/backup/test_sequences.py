"""Random sequences of backups and accidents. After each step the copy is restored, and compared with the server's past.

The steps are runs with and without retention, interrupted uploads, files that vanish or are damaged, a lost directory,
and an ensemble that loses its data. `Mirror` copies the directory as `rclone sync` would, and `Bucket` runs the shipped
job with the real rclone. A failure prints the steps so far.
"""

import os
import random
import re
import shutil
from pathlib import Path

import pytest

from harness.project import FERROKEEPER, ROOT, SEED
from harness.server import SUPER_DIGEST, SUPER_PASSWORD
from harness.session import set_body
from harness.wire import SET
from operations.backup.backups import SESSION_MS, SETTINGS, restored_tree

pytestmark = [pytest.mark.seeded, pytest.mark.extended]

STEPS = 60
JOB = ROOT / "docker/helm/backup-job.sh"
SERVER_SETTINGS = SETTINGS | {"DigestAuthenticationProvider.superDigest": SUPER_DIGEST, "autopurge.purgeInterval": 0}
# Stands before rclone. The call that changes the bucket for the Nth time handles a random part of its files, and fails.
INTERRUPTING_RCLONE = """#!/bin/bash
case $1 in lsf | cat) exec {rclone} "$@" ;; esac
read -r left < {countdown}
echo $((left - 1)) > {countdown}
[ "$left" = 0 ] || exec {rclone} "$@"
if [ "$2" = --files-from ]; then
  RANDOM=$SELECTION
  while read -r name; do [ $((RANDOM % 2)) = 0 ] || echo "$name"; done < "$3" > "$3.part"
  {rclone} "$1" --files-from "$3.part" "${{@:4}}"
fi
exit 1
"""


def files(directory):
    """The content of each file, by its relative path."""
    return {path.relative_to(directory): path.read_bytes() for path in sorted(directory.rglob("*")) if path.is_file()}


class History:
    """A server from its first start on, and its tree after each write."""

    def __init__(self, sandbox, name):
        self.server, self.path = sandbox.server(SERVER_SETTINGS, "ferrokeeper"), f"/{name}"
        self.connection = self.server.connect(SESSION_MS)
        self.connection.create(self.path, b"")
        self.values = {self.connection.last_zxid: b""}

    def write(self):
        value = b"%d" % len(self.values)
        assert self.connection.call(SET, set_body(self.path, value, -1))[0] == 0
        self.values[self.connection.last_zxid] = value

    def last_write(self):
        return max(self.values)

    def tree_at(self, zxid):
        return {self.path: self.values[max(each for each in self.values if each <= zxid)]}


class Site:
    """A server, its backup's directory, and the accidents that can happen to both."""

    def __init__(self, sandbox, seed):
        self.sandbox, self.random = sandbox, random.Random(f"{SEED} {seed}")
        self.home = sandbox.directory("job")
        self.data = self.home / "data"
        self.history = History(sandbox, "h0")
        self.histories = {self.history.path: self.history}

    def play(self, accidents, runs):
        """Takes each kind of step at least once."""
        steps = [*accidents, *runs]
        steps += [self.random.choice(self.random.choice([accidents, runs])) for _ in range(STEPS - len(steps))]
        self.random.shuffle(steps)
        for step in [runs[0], *steps, runs[0]]:
            for _ in range(self.random.randrange(3)):
                self.history.write()
            print(step.__name__)
            step()

    def environment(self):
        return {
            "FERROKEEPER_SERVER": self.history.server.connect_string,
            "FERROKEEPER_AUTH": f"digest:{SUPER_PASSWORD}",
        }

    def restore_newest(self, copy):
        """Restores as much as the copy has, by what `restore` says. Returns the history and the zxid, or None."""
        verify = lambda *options: self.sandbox.run([FERROKEEPER, "restore", copy, "--verify", *options], check=False)
        done = verify()
        said = done.stdout + done.stderr
        if not (named := re.findall(r"(?:restore zxid|and zxid|from 0x\w+ to) (0x\w+)", said)):
            assert re.search("no snapshot is intact|there is no backup", said), said
            return None

        zxid = max(int(each, 16) for each in named)
        assert verify("--zxid", hex(zxid)).returncode == 0
        return self.restore(copy, zxid), zxid

    def restore(self, copy, zxid):
        """Returns the history that the copy belongs to."""
        tree = restored_tree(self.sandbox, copy, "--zxid", hex(zxid))
        [history] = (self.histories[path] for path in tree)
        assert tree == history.tree_at(zxid)
        return history

    def assert_is_current(self, copy):
        assert restored_tree(self.sandbox, copy) == self.history.tree_at(self.history.last_write())

    def harm_a_file(self, directory, pattern, harm):
        # The newest and the oldest file matter most.
        if found := sorted(directory.glob(pattern), key=os.path.getmtime):
            file = self.random.choice([found[0], found[-1], self.random.choice(found)])
            print(" ", file.relative_to(self.sandbox.path))
            harm(file)

    def delete_a_file(self):
        self.harm_a_file(self.data, "version-2/*.*", Path.unlink)

    def delete_a_manifest(self):
        self.harm_a_file(self.data, "MANIFEST*", Path.unlink)

    def truncate_a_file(self):
        self.harm_a_file(self.data, "version-2/*.*", lambda file: os.truncate(file, file.stat().st_size // 2))

    def lose_the_directory(self):
        shutil.rmtree(self.home)
        self.home.mkdir()

    def lose_the_ensembles_data(self):
        self.history.server.stop()
        self.history = History(self.sandbox, f"h{len(self.histories)}")
        self.histories[self.history.path] = self.history


class Mirror(Site):
    """Runs `backup`, and copies the directory to another, in which the files arrive in any order."""

    def __init__(self, sandbox, seed):
        super().__init__(sandbox, seed)
        self.copy = sandbox.directory("mirror")
        # The zxid that the copy restores. None if the next run starts a new backup, which replaces the copy: that is
        # why the job has prefixes.
        self.copied = None

    def lose_the_directory(self):
        super().lose_the_directory()
        self.copied = None

    def lose_the_ensembles_data(self):
        super().lose_the_ensembles_data()
        self.copied = None

    def back_up(self, *options):
        command = [FERROKEEPER, "backup", self.data, "--rotate", *options]
        self.sandbox.run(command, env=self.environment())
        self.assert_is_current(self.data)

    def back_up_and_expire(self):
        self.back_up("--keep", self.random.choice(["0", "500ms"]))

    def run(self):
        self.synchronise(self.back_up)

    def run_with_retention(self):
        self.synchronise(self.back_up_and_expire)

    def synchronise(self, back_up):
        """As `rclone sync`, which deletes at the end. The copy is also restored at one moment in between."""
        old = files(self.copy)
        back_up()
        new = files(self.data)

        changed = [name for name in new if old.get(name) != new[name] and (name.parent.name or name.stem == "MANIFEST")]
        self.random.shuffle(changed)
        interrupted_at = self.random.randrange(len(changed))
        for number, name in enumerate(changed):
            (self.copy / name).parent.mkdir(exist_ok=True)
            (self.copy / name).write_bytes(new[name])
            if number == interrupted_at:
                newest = self.restore_newest(self.copy)
                if self.copied:
                    assert newest and newest[1] >= self.copied, "the copy has lost what it had"
        for name in old.keys() - new.keys():
            (self.copy / name).unlink()

        _, self.copied = self.restore_newest(self.copy)
        self.assert_is_current(self.copy)


class Bucket(Site):
    """Runs the job, with a local directory as rclone's remote."""

    def __init__(self, sandbox, seed):
        super().__init__(sandbox, seed)
        self.bucket, self.countdown = sandbox.path / "bucket", sandbox.path / "countdown"
        self.programs = sandbox.directory("bin")
        (self.programs / "ferrokeeper").symlink_to(FERROKEEPER)
        rclone = self.programs / "rclone"
        rclone.write_text(INTERRUPTING_RCLONE.format(rclone=shutil.which("rclone"), countdown=self.countdown))
        rclone.chmod(0o755)
        # For each prefix: its history, and the zxids that it has restored since it last lost a file by accident.
        self.owners, self.restorable = {}, {}
        # The ids of the backups that have had a run with retention.
        self.with_retention = set()
        # The history of the last run, and whether the operator has yet to clear a change.
        self.backed_up, self.must_report = self.history, False

    def run(self, keep="", interrupted_at=-1):
        before = {prefix: files(prefix) for prefix in self.bucket.glob("*")}
        self.countdown.write_text(f"{interrupted_at}\n")
        last_success = self.metrics().get("last_success_timestamp_seconds", 0)
        had_backup, had_marker = (self.data / "MANIFEST").exists(), any(self.home.glob("*/HISTORY_CHANGED"))

        settings = {"BACKUP_DIR": self.home, "BACKUP_KEEP": keep, "BACKUP_REMOTE": self.bucket}
        settings |= {"PATH": f"{self.programs}:{os.environ['PATH']}", "SELECTION": self.random.randrange(9999)}
        done = self.sandbox.run([JOB], env=self.environment() | settings, check=False)
        assert done.returncode == 0 or int(self.countdown.read_text()) < 0 <= interrupted_at, done.stderr
        self.assert_is_current(self.data)

        backup_id = (self.data / "MANIFEST.notes").read_text().split()[1]
        if keep:
            self.with_retention.add(backup_id)
        for prefix in self.bucket.glob("*"):
            self.check_prefix(prefix, before.get(prefix, {}), backup_id)

        self.must_report |= self.history is not self.backed_up and (
            had_backup or (done.returncode == 0 and bool(before))
        )
        self.backed_up = self.history
        # A new prefix beside others is reported too.
        prefixes = {prefix for prefix in self.bucket.glob("*") if files(prefix)}
        may_report = had_marker or self.must_report or done.returncode != 0 or any(not before.get(p) for p in prefixes)
        assert self.must_report <= self.metrics()["history_changed"] <= may_report
        if done.returncode == 0:
            self.assert_is_current(self.bucket / re.findall(r"to the prefix (\S+)", done.stdout)[-1])
            assert self.metrics()["last_success_timestamp_seconds"] > 0
        else:
            assert self.metrics()["last_success_timestamp_seconds"] == last_success

    def check_prefix(self, prefix, before, backup_id):
        if (after := files(prefix)) == before:
            return
        listed = before.get(Path("MANIFEST"), b"")
        for name, content in before.items():
            if name.parent.name and f"{name}\n".encode() in listed:
                assert after.get(name, content) == content, f"{name} was overwritten"

        restorable = self.restorable.setdefault(prefix, [])
        has_retention = prefix.stem in self.with_retention
        if any(f"{name}\n".encode() in listed for name in before.keys() - after.keys()):
            assert has_retention and prefix.stem == backup_id, "nothing has expired in this history"
        if newest := self.restore_newest(prefix):
            assert self.owners.setdefault(prefix, newest[0]) is newest[0]
        if restorable:
            assert newest and newest[1] >= restorable[-1], "the prefix has lost what it had"
            if not has_retention:
                self.restore(prefix, self.random.choice(restorable))
        if newest:
            restorable.append(newest[1])

    def metrics(self):
        file = self.home / "ferrokeeper-backup.prom"
        found = re.findall(r"(?m)^ferrokeeper_backup_(\w+) (\d+)$", file.read_text() if file.exists() else "")
        return {name: int(value) for name, value in found}

    def run_with_retention(self):
        self.run(self.random.choice(["0", "2s"]))

    def run_until_interrupted(self):
        self.run(self.random.choice(["", "0"]), interrupted_at=self.random.randrange(4))

    def change_bytes_before_the_daily_check(self):
        self.harm_a_file(self.data, "version-2/*.*", lambda file: file.write_bytes(bytes(file.stat().st_size)))
        (self.home / "verified").unlink(missing_ok=True)

    def delete_a_file_in_the_bucket(self):
        def delete(file):
            file.unlink()
            self.restorable.pop(file.parents[1], None)

        self.harm_a_file(self.bucket, "*/version-2/*.*", delete)

    def lose_the_directory(self):
        super().lose_the_directory()
        self.must_report = False

    def set_the_directory_back(self):
        """As a virtual machine that is reverted to its snapshot from before a run."""
        older = shutil.copytree(self.home, self.sandbox.directory("older"), dirs_exist_ok=True)
        memory = self.backed_up, self.must_report
        self.run()
        shutil.rmtree(self.home)
        older.rename(self.home)
        self.backed_up, self.must_report = memory

    def clear_the_report(self):
        for marker in self.home.glob("*/HISTORY_CHANGED"):
            marker.unlink()
        self.must_report = False


@pytest.mark.parametrize("seed", range(2))
def test_partial_copy_of_the_directory_restores_all_that_has_arrived(sandbox, seed):
    site = Mirror(sandbox, seed)
    accidents = [site.delete_a_file, site.truncate_a_file, site.lose_the_directory, site.lose_the_ensembles_data]
    site.play([*accidents, site.delete_a_file], [site.run, site.run_with_retention])


@pytest.mark.slow
@pytest.mark.rclone
@pytest.mark.parametrize("seed", range(2))
def test_job_keeps_every_history_restorable(sandbox, seed):
    site = Bucket(sandbox, seed)
    accidents = [
        site.delete_a_file,
        site.delete_a_manifest,
        site.truncate_a_file,
        site.change_bytes_before_the_daily_check,
        site.delete_a_file_in_the_bucket,
        site.lose_the_directory,
        site.set_the_directory_back,
        site.lose_the_ensembles_data,
        site.clear_the_report,
    ]
    site.play(accidents, [site.run, site.run_with_retention, site.run_until_interrupted])
