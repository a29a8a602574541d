"""`history` and `tree` find the files of the local server, and never take them for those of another."""

import itertools
import json
import os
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


def test_other_directories_must_be_complete_backups(sandbox, server):
    backup = sandbox.path / "backup"
    sandbox.run([FERROKEEPER, "backup", server.config, backup])
    (backup / "MANIFEST").unlink()
    for directory in (backup, server.data, server.settings["dataLogDir"]):
        done = run(sandbox, "tree", "dump", "--from", directory)
        assert (done.returncode, done.stdout) == (1, "") and "name that server's zoo.cfg" in done.stderr
    assert run(sandbox, "tree", "dump", "--from", "missing").returncode == 1


def test_zoo_cfg_in_the_working_directory_counts_only_if_named(sandbox, server):
    """Anybody may have put it there, and so could redirect root."""
    assert run(sandbox, "history", cwd=server.directory).returncode == 2
    assert "--below" in run(sandbox, "history", server.data, cwd=server.directory).stderr


def test_empty_history_says_so(sandbox, server):
    done = run(sandbox, "history", server.config, "--below", "/never")
    assert (done.returncode, done.stdout) == (0, "") and "no matching change" in done.stderr


def test_data_of_a_stopped_default_server_counts_only_if_named(sandbox):
    server = sandbox.server(kind="ferrokeeper")
    server.session().create("/a")
    dump = ["tree", "dump", "/a", "--zxid", hex(server.zxid())]
    assert len(paths(run(sandbox, *dump, cwd=server.directory))) == 1
    server.stop()
    assert "no running server" in run(sandbox, *dump, cwd=server.directory).stderr
    # After a reboot, or outside the server's container, another process may have the PID.
    (server.data / "ferrokeeper/state/LOCK").write_text(f"{os.getpid()}\n")
    assert "no running server" in run(sandbox, *dump, cwd=server.directory).stderr
    assert len(paths(run(sandbox, *dump, "--from=data", cwd=server.directory))) == 1


def test_running_default_server_beside_another_zoo_cfg_counts_only_if_named(sandbox, server):
    default = sandbox.server(kind="ferrokeeper")
    default.session().create("/b")
    dump = ["tree", "dump", "/b", "--zxid", hex(default.zxid())]
    beside = {"cwd": default.directory, "env": {"ZOOCFGDIR": server.directory}}
    assert "the zoo.cfg of another" in run(sandbox, *dump, **beside).stderr
    assert paths(run(sandbox, *dump, "--from=data", **beside)) == ["/b"]


def test_dump_without_a_file_name_reads_the_only_candidate_or_is_refused(sandbox):
    """The candidates are the server that ZOOCFGDIR configures, and the one that runs with its log in ./data. Neither
    counts if the user names a server's address. This tries every combination of these inputs."""
    settings = {"running": {}, "other": {}, "stopped": {}, "separate-log": {"dataLogDir": sandbox.directory("datalog")}}
    servers = {name: sandbox.server(own, "ferrokeeper") for name, own in settings.items()}
    for name, server in servers.items():
        server.session().create(f"/{name}")
    (zxid,) = {server.zxid() for server in servers.values()}
    servers["stopped"].stop()
    directories = {name: server.directory for name, server in servers.items()}
    directories |= {name: sandbox.directory(name) for name in ("empty", "copy")}
    shutil.copytree(servers["running"].data, directories["copy"] / "data")
    addresses = {"none": ([], {}), "option": (["--server=zk1"], {}), "variable": ([], {"FERROKEEPER_SERVER": "zk1"})}

    for case in itertools.product(directories, [None, *directories], addresses):
        cwd, configuration, address = case
        candidates = ({cwd} & {"running", "other"}) | ({configuration} & set(servers))
        options, env = addresses[address]
        if configuration:
            env = env | {"ZOOCFGDIR": directories[configuration]}
        done = run(sandbox, "tree", "dump", "--zxid", hex(zxid), *options, cwd=directories[cwd], env=env)
        if len(candidates) == 1 and address == "none":
            assert {path[1:] for path in paths(done)} & set(servers) == candidates, case
        else:
            assert (done.returncode, done.stdout) == (2, "") and "Name the files" in done.stderr, case


def test_mistyped_file_is_no_empty_history(sandbox, server):
    env = {"ZOOCFGDIR": server.directory}
    assert paths(run(sandbox, "history", "/a", "--output=json", env=env)) == ["/a", "/a"]
    directory = sandbox.directory("dangling")
    (directory / "zoo.cfg").symlink_to("missing")
    for arguments in (["/conf/zoo.cgf"], ["/conf/zoo.cgf", "--path=/a"], ["zoo.cgf"], ["zoo.cfg"]):
        done = run(sandbox, "history", *arguments, env=env, cwd=directory)
        assert (done.returncode, done.stdout) == (2, "") and arguments[0] in done.stderr


def test_local_files_do_not_stand_in_for_a_named_server(sandbox, server):
    dump, variable = ["tree", "dump", "/a", "--zxid", server.created], {"FERROKEEPER_SERVER": "localhost:2181"}
    for command, env in (([*dump, "--server=localhost:2181"], {}), (dump, variable), (["history", "/a"], variable)):
        done = run(sandbox, *command, env=env | {"ZOOCFGDIR": server.directory})
        assert (done.returncode, done.stdout) == (2, "") and "those of localhost:2181" in done.stderr


def test_without_a_local_server_the_error_says_what_to_name(sandbox):
    for command in (["history"], ["history", "/a"], ["tree", "dump", "--time=1m"]):
        done = run(sandbox, *command)
        assert done.returncode == 2 and "the server's configuration file" in done.stderr
