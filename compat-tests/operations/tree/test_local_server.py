"""`history` and `tree` find the files of the local server, and never take them for those of another."""

import json
import shutil

import pytest

from harness.project import FERROKEEPER


@pytest.fixture
def server(sandbox):
    """Has its log in a directory of its own, as in the image. `/a` is created with the value `one`, and then deleted."""
    server = sandbox.server({"dataLogDir": sandbox.directory("datalog")}, "ferrokeeper")
    session = server.session()
    session.create("/a", b"one")
    server.created = hex(server.zxid())
    session.delete("/a")
    return server


def run(sandbox, *arguments, **options):
    return sandbox.run([FERROKEEPER, *arguments], check=False, **{"cwd": sandbox.directory("elsewhere")} | options)


def paths(done):
    assert done.returncode == 0, done.stderr
    return [record["path"] for record in map(json.loads, done.stdout.splitlines()) if "path" in record]


@pytest.mark.parametrize("source", [None, "zoo.cfg", "dataDir"])
def test_configuration_directory_leads_to_the_files(sandbox, server, source):
    env = {"ZOOCFGDIR": server.directory}
    named = {None: [], "zoo.cfg": ["zoo.cfg"], "dataDir": [server.data]}[source]
    assert paths(run(sandbox, "history", *named, "--path=/a", "--output=json", env=env)) == ["/a", "/a"]
    dump = ["tree", "dump", "/a", "--zxid", server.created, *(f"--from={each}" for each in named)]
    assert len(paths(run(sandbox, *dump, env=env))) == 1


def test_data_directory_is_read_only_with_its_log(sandbox, server):
    server.stop()
    dump = ["tree", "dump", "/a", "--zxid", server.created, "--from", server.data]
    assert "there is no backup in" in run(sandbox, *dump).stderr
    shutil.copytree(server.settings["dataLogDir"] / "version-2", server.data / "version-2", dirs_exist_ok=True)
    assert len(paths(run(sandbox, *dump))) == 1


def test_mistyped_file_is_no_empty_history(sandbox, server):
    assert paths(run(sandbox, "history", "/a", "--output=json", cwd=server.directory)) == ["/a", "/a"]
    for arguments in (["/conf/zoo.cgf"], ["/conf/zoo.cgf", "--path=/a"], ["zoo.cgf"]):
        done = run(sandbox, "history", *arguments, cwd=server.directory)
        assert (done.returncode, done.stdout) == (2, "") and "zoo.cgf" in done.stderr


def test_local_files_do_not_stand_in_for_a_named_server(sandbox, server):
    dump = ["tree", "dump", "/a", "--zxid", server.created]
    for options, env in ((["--server=zk1:2181"], {}), ([], {"FERROKEEPER_SERVER": "zk1:2181"})):
        done = run(sandbox, *dump, *options, env=env, cwd=server.directory)
        assert (done.returncode, done.stdout) == (2, "") and "Add --from" in done.stderr


def test_without_a_local_server_the_error_says_what_to_name(sandbox):
    for command in (["history"], ["history", "/a"], ["tree", "dump", "--time=1m"]):
        done = run(sandbox, *command)
        assert done.returncode == 2 and "name the configuration file" in done.stderr
