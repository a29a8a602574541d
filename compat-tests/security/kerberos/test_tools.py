"""Ferrokeeper's shell and tools as Kerberos clients, with a ticket cache or a keytab."""

import os

import pytest

from harness import jaas
from harness.project import FERROKEEPER
from security.kerberos.kdc import REALM, Kdc
from security.servers import SASL_PROVIDER

pytestmark = [pytest.mark.extended, pytest.mark.kerberos]


@pytest.mark.parametrize("kind", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_shell_and_tools_log_in(sandbox, kind):
    kdc = Kdc(sandbox)
    conf = f"-Djava.security.krb5.conf={kdc.conf}"
    service = jaas.keytab(kdc.keytab("service", "zookeeper/localhost"), f"zookeeper/localhost@{REALM}")
    flags = [jaas.flag(sandbox.directory("jaas"), Server=service), conf]
    server = sandbox.server(SASL_PROVIDER | {"sessionRequireClientSASLAuth": "true"}, kind, flags=flags)
    users, cache = kdc.keytab("users", "alice", "bob"), sandbox.path / "tickets"

    def run(login, *command, env=None):
        flags = [jaas.flag(sandbox.path, Client=login), conf]
        done = sandbox.run([FERROKEEPER, command[0], *flags, *command[1:]], check=False, env=env)
        return done.returncode, done.stdout + done.stderr

    def whoami(login, *flags, **options):
        # The server's principal has the canonical name of this address.
        return run(login, "cli", *flags, "-server", f"127.0.0.1:{server.port}", "whoami", **options)

    def from_cache(**options):
        return jaas.login(jaas.KERBEROS_MODULE, useTicketCache="true", **options)

    status, output = whoami(from_cache(ticketCache=cache))
    assert status != 0 and "cannot log in to Kerberos" in output

    status, output = run(from_cache(ticketCache=cache), "tree", "du", "/", "--server", f"127.0.0.1:{server.port}")
    assert status != 0 and "cannot log in to Kerberos" in output

    # Opening a FIFO blocks like a KDC that does not respond, but for ever.
    os.mkfifo(sandbox.path / "blocked")
    status, output = whoami(from_cache(ticketCache=sandbox.path / "blocked"), "-timeout", "1000")
    assert status != 0 and "no SASL response" in output

    kdc.run("kinit", "-k", "-t", users, "-c", cache, "alice")
    assert "sasl: alice" in whoami(from_cache(ticketCache=cache))[1]
    assert "sasl: alice" in whoami(from_cache(), env={"KRB5CCNAME": cache})[1]
    assert "sasl: bob" in whoami(jaas.keytab(users, f"bob@{REALM}"))[1]
    assert run(from_cache(ticketCache=cache), "tree", "du", "/", "--server", f"127.0.0.1:{server.port}")[0] == 0

    status, output = whoami(from_cache(ticketCache=cache, principal=f"bob@{REALM}"))
    assert status != 0 and "sasl: alice" not in output
    status, output = whoami(from_cache(ticketCache=cache), "-Dzookeeper.sasl.client.canonicalize.hostname=false")
    assert status != 0 and f"zookeeper/127.0.0.1@{REALM} not found" in output
