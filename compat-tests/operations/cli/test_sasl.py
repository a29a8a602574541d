"""`ferrokeeper cli` with SASL DIGEST-MD5 from a JAAS file, beside Java's zkCli."""

import pytest

from harness import jaas
from harness.project import IS_JAVA
from operations.cli.shells import Shell

pytestmark = pytest.mark.xdist_group("cli-sasl")

SERVER_JAAS = {"Server": jaas.digest(user_bob="b o b", user_eve="secret")}
CLIENT_JAAS = {
    "Client": jaas.digest(username="bob", password="b o b"),
    "Eve": jaas.digest(username="eve", password="secret"),
    "Wrong": jaas.digest(username="bob", password="bob"),
}
# Java refuses DIGEST-MD5 by default since 3.9.6.
NO_FIPS = "-Dzookeeper.fips-mode=false"


def section(name):
    return f"-Dzookeeper.sasl.clientconfig={name}"


@pytest.fixture(scope="module")
def server(module_sandbox):
    settings = {"authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"}
    flags = [jaas.flag(module_sandbox.path, **SERVER_JAAS), *([NO_FIPS] if IS_JAVA else [])]
    return module_sandbox.server(settings, flags=flags)


@pytest.fixture
def login(sandbox):
    return jaas.flag(sandbox.path, **CLIENT_JAAS)


@pytest.fixture
def secret(cli, login):
    """Creates /secret, which only bob may read."""
    assert cli(login, "create", "/secret", "for bob", "sasl:bob:cdrwa")[1] == 0
    yield
    cli(login, "delete", "/secret")


@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_login(sandbox, server, login, secret, kind):
    def shell(*flags):
        return Shell(sandbox, server.connect_string, kind, [*flags, NO_FIPS] if kind == "java" else flags)

    output, status = shell(login)("get", "/secret")
    assert status == 0 and "for bob" in output and "state:SaslAuthenticated" in output
    assert "sasl: bob" in shell(login)("whoami")[0].splitlines()
    for other_user in (shell(), shell(login, section("Eve"))):
        output, status = other_user("get", "/secret")
        assert status == 1 and "Insufficient permission : /secret" in output
    output, status = shell(login, section("Wrong"))("get", "/secret")
    assert status == 1 and "AuthFailed" in output and "for bob" not in output


@pytest.mark.parametrize(
    "command",
    [
        "addWatch /",
        "addauth digest a:b",
        "config",
        "connect",
        "create /a",
        "create -p /a/b",
        "delete /a",
        "deleteall /a",
        "delquota /a",
        "get /",
        "getAcl /",
        "getAllChildrenNumber /",
        "getEphemerals",
        "listquota /a",
        "ls /",
        "ls -R /",
        "reconfig -remove 1",
        "removewatches /",
        "set / a",
        "setAcl -R / world:anyone:cdrwa",
        "setquota -n 1 /a",
        "stat /",
        "sync /",
        "whoami",
    ],
)
def test_command_after_a_refused_login_fails(cli, login, command):
    # Without the wait, the command usually comes before the refusal.
    done = cli.run(login, section("Wrong"), "-waitforconnection", *command.split())
    assert done.returncode == 1
    assert "KeeperErrorCode = AuthFailed" in done.stderr


def test_close_does_not_hide_a_refused_login(cli, login):
    done = cli.run(login, section("Wrong"), "--output", "json", input="ls /\nclose\n")
    assert done.returncode == 1 and done.stderr.count("KeeperErrorCode = AuthFailed") == 2


def test_flags_from_client_jvmflags(cli, login, secret):
    assert cli("--quiet", "get", "/secret", env={"CLIENT_JVMFLAGS": login}) == ("for bob\n", 0)


def test_each_session_authenticates_before_its_first_request(sandbox, server, cli, login, secret):
    shell = Shell(sandbox, f"127.0.0.1:1,{server.connect_string}", flags=[login])
    done = shell.run("--quiet", input=f"get /secret\nconnect {server.connect_string}\ndelete /secret\n")
    assert (done.stdout, done.stderr) == ("for bob\n", "")
    assert cli("--quiet", "ls", "/") == ("[zookeeper]\n", 0)


def test_file_without_a_client_section_is_only_a_warning(sandbox, cli):
    # JVMFLAGS passes the server's file to every program.
    output, status = cli("--quiet", "ls", "/", env={"JVMFLAGS": jaas.flag(sandbox.path, **SERVER_JAAS)})
    assert "no section Client" in output
    assert (output.splitlines()[-1], status) == ("[zookeeper]", 0)


def test_missing_named_section_is_an_error(cli, login):
    output, status = cli(login, section("Missing"), "ls", "/")
    assert status == 2 and "no section Missing" in output
