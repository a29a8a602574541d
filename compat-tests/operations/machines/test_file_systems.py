"""A standalone server on a file system without hard links, fsync of directories, or locks."""

import pytest

from harness.preload import preload_library
from harness.project import FERROKEEPER
from harness.server import SUPER_DIGEST, SUPER_PASSWORD


def lacking(operation):
    return {"LD_PRELOAD": str(preload_library("simple_fs")), "FS_LACKS": operation}


@pytest.mark.parametrize("operation", ["links", "directory-sync", "locks"])
def test_data_moves_to_a_simple_file_system_and_back(start_server, operation):
    server = start_server(kind="ferrokeeper", start=False)
    for number, server.env in enumerate([{}, lacking(operation), lacking(operation), {}]):
        client = server.start().connect()
        assert all(client.exists(f"/{earlier}") for earlier in range(number))
        client.create(f"/{number}")
        assert "files_lost" not in server.alarms()
        assert server.stop() == 0
        assert not list(server.data.glob("ferrokeeper/state/tables/*"))


def test_second_server_is_refused_without_locks(sandbox, start_server):
    server = start_server(kind="ferrokeeper", env=lacking("locks"))
    second = sandbox.run(server.command(), env=server.env, check=False)
    assert f"in use by another process (pid {server.process.pid})" in second.stdout + second.stderr
    server.kill()
    server.start()


def test_remote_backup_without_rocksdb_names_the_way_out(sandbox, start_server):
    settings = {"DigestAuthenticationProvider.superDigest": SUPER_DIGEST}
    server = start_server(settings, "ferrokeeper", env=lacking("directory-sync"))
    remote = ["--server", server.connect_string, "--auth", f"digest:{SUPER_PASSWORD}"]
    backup = sandbox.run([FERROKEEPER, "backup", *remote, "backup"], check=False)
    assert backup.returncode != 0 and "back up from the server's files" in backup.stderr
