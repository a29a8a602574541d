"""The backup job on unusual sites. It backs up from the server's files, and a local directory is rclone's remote."""

import os
import re
import time

import pytest

from harness.project import FERROKEEPER, ROOT
from harness.waiting import eventually
from operations.backup.backups import ENSEMBLE_SETTINGS, SESSION_MS, SETTINGS, restored_tree

pytestmark = [pytest.mark.rclone, pytest.mark.extended]


class Job:
    def __init__(self, sandbox):
        self.sandbox, self.home, self.bucket = sandbox, sandbox.directory("job"), sandbox.path / "bucket"

    def run(self, server, **settings):
        env = {"BACKUP_PROGRAM": FERROKEEPER, "BACKUP_OPTIONS": server.config}
        env |= {"BACKUP_DIR": self.home, "BACKUP_REMOTE": self.bucket}
        return self.sandbox.run([ROOT / "docker/helm/backup-job.sh"], env=env | settings, check=False)

    def metric(self, name):
        metrics = (self.home / "ferrokeeper-backup.prom").read_text()
        return int(re.search(rf"(?m)^ferrokeeper_backup_{name} (.*)", metrics)[1])

    def trees(self):
        return [restored_tree(self.sandbox, prefix) for prefix in sorted(self.bucket.iterdir())]


@pytest.fixture
def job(sandbox):
    return Job(sandbox)


def server_with(start_server, path):
    server = start_server(SETTINGS, "ferrokeeper")
    server.connect(SESSION_MS).create(path, b"")
    return server


def test_files_of_a_stopped_member_do_not_count_as_a_recent_backup(job, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=ENSEMBLE_SETTINGS)
    member, session = ensemble.followers()[0], ensemble.leader().session(SESSION_MS)
    session.create("/early")
    ensemble.wait_equal_zxid()
    member.stop()
    written_at = session.get("/early")[1].mtime // 1000

    eventually("the next second", lambda: time.time() > written_at + 1)
    assert job.run(member).returncode == 0
    assert job.metric("last_success_timestamp_seconds") <= written_at


def test_damaged_file_is_not_uploaded(job, start_server):
    server = server_with(start_server, "/a")
    server.stop()
    assert job.run(server, BACKUP_REMOTE="unknown:").returncode == 1
    [snapshot] = job.home.glob("data/version-2/snapshot.*")
    snapshot.write_bytes(bytes(snapshot.stat().st_size))

    assert "is missing or damaged" in job.run(server).stderr
    assert job.metric("last_success_timestamp_seconds") == 0
    assert job.run(server).returncode == 0
    assert job.trees() == [{"/a": b""}]


def test_unlisted_file_stays_in_the_bucket_unless_it_is_older_than_the_backup(job, start_server):
    server = server_with(start_server, "/a")
    server.stop()
    server.start().wait_first_snapshot()
    assert job.run(server).returncode == 0
    [files] = job.bucket.glob("*/version-2")
    older, newer = files / "log.0", files / "log.100000"
    older.touch()
    newer.touch()

    assert job.run(server).returncode == 0
    assert (older.exists(), newer.exists()) == (False, True)


def test_old_history_of_a_linked_directory_is_reported_and_uploaded(job, sandbox, start_server):
    (job.home / "data").symlink_to(sandbox.directory("elsewhere"))
    assert job.run(server_with(start_server, "/old"), BACKUP_REMOTE="").returncode == 0
    new = server_with(start_server, "/new")
    assert job.run(new, BACKUP_REMOTE="").returncode == 0
    assert job.metric("history_changed") == 1
    assert job.run(new).returncode == 0
    assert sorted(path for tree in job.trees() for path in tree) == ["/new", "/old"]


@pytest.mark.root
def test_root_leaves_no_files_in_another_users_directory(job, start_server):
    os.chown(job.home, 12345, 12345)
    assert "belongs to another user" in job.run(server_with(start_server, "/a")).stderr
    assert not any(job.home.iterdir())
