"""The tools run outside of the service's environment, as under sudo."""

import pytest

from harness.project import FERROKEEPER
from harness.server import ferrokeeper
from security.sasl import REQUIRED, SaslEnsemble

TTL_FLAG = "-Dzookeeper.extendedTypesEnabled=true"


def run(sandbox, *arguments):
    return sandbox.run([FERROKEEPER, *arguments], check=False)


def test_commands_need_the_login_of_members_only_to_ask_them(sandbox):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=REQUIRED, cls=SaslEnsemble)
    ensemble.leader().connect().create("/kept")
    ensemble.wait_equal_zxid()
    member = ensemble[1]
    member.stop()
    assert "/kept" in ferrokeeper("history", member.config)
    ferrokeeper("backup", member.config, sandbox.path / "backup")
    ferrokeeper("recover", member.config, "--empty", "--yes")

    join = ["ensemble", "recover", member.config, f"--join=127.0.0.1:{ensemble[2].election_port}", "--yes"]
    askers = [join, ["restore", sandbox.path / "backup", member.config, "--verify"], ["config", "check", member.config]]
    for command in askers:
        done = run(sandbox, *command)
        assert done.returncode == 2 and "add them to this command" in done.stdout + done.stderr

    marker = sandbox.path / "executed"
    member.write("java.env", f'touch {marker}\nexport JVMFLAGS="$JVMFLAGS {" ".join(member.flags)}"\n')
    for command in askers:
        assert run(sandbox, *command).returncode == 0
    assert not marker.exists()
    assert member.spawn().wait_serving().session().children("/kept") == []


@pytest.mark.parametrize("is_in_file", [False, True], ids=["passed", "found"])
def test_missing_flag_shows_before_the_server_is_emptied(sandbox, is_in_file):
    server = sandbox.server(kind="ferrokeeper", settings={"extendedTypesEnabled": None}, flags=[TTL_FLAG])
    sandbox.run([FERROKEEPER, "cli", "--server", server.connect_string, "create", "-t", "3600000", "/lease"])
    ferrokeeper("backup", server.config, sandbox.path / "backup")

    verify = ["restore", sandbox.path / "backup", server.config, "--verify"]
    refused = run(sandbox, *verify)
    assert refused.returncode == 1 and TTL_FLAG in refused.stderr

    if is_in_file:
        server.write("java.env", f"SERVER_JVMFLAGS={TTL_FLAG}\n")
    assert "would give a snapshot" in ferrokeeper(*verify, *[TTL_FLAG] * (not is_in_file))
    assert server.mode() == "standalone"
