"""A member's dashboard asks the other members with the viewer's rights, and with no others."""

import json
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import jaas
from harness.authority import Authority
from harness.server import SUPER_PASSWORD
from harness.session import EPHEMERAL, SEQUENTIAL
from harness.waiting import PATIENCE, eventually
from operations.admin.helpers import wait_for_command
from security import calls
from security.calls import ALICE, ALL, BOB, acl, digest_of
from security.servers import SETTINGS

VIEWS = ["sessions", "session?who=holder", "slow", "lock?path=/lock"]
REFUSAL = "all permissions on the root"
OPTIONAL_SASL = {"quorum.auth.enableSasl": "true", "quorum.auth.learnerRequireSasl": "true"}


def view(server, query, authorization=None, tls=None):
    headers = {"Authorization": authorization} if authorization else {}
    return server.http("GET", f"/dashboard/api/{query}", None, headers, tls).json()


def complete(*arguments, warnings=()):
    """The view, once all members have responded but those that `warnings` name."""

    def attempt():
        shown = view(*arguments)
        return "error" not in shown and [text.split(":")[0] for text in shown["warnings"]] == [*warnings] and shown

    return eventually(lambda: f"another view than {view(*arguments)}", attempt, interval=0.2)


def hold_lock(member, node_acl):
    holder = calls.Caller(member.port, "holder:pw")
    holder.create("/lock")
    holder.do("create", calls.create("/lock/lock-", node_acl, EPHEMERAL | SEQUENTIAL, b"secret"))
    return holder


def reveals(shown, holder):
    address = "{}:{}".format(*holder.socket.getsockname())
    return any(word in json.dumps(shown) for word in (hex(holder.session.id), f'"{address}"', "secret"))


def relay_as_superuser(connection, query):
    viewer = {"remote": "127.0.0.1", "has_certificate": True, "ids": [{"scheme": "super", "id": ""}]}
    try:
        connection.sendall(b"\xffrelay  " + json.dumps([viewer, query]).encode() + b"\n")
        return connection.makefile("rb").read()
    except TimeoutError:
        raise
    except OSError:
        return b""


@pytest.mark.openssl
def test_viewer_gets_no_identity_of_a_member(sandbox, start_ensemble):
    authority = Authority(sandbox)
    store = authority.issue("member", "IP:127.0.0.1")
    settings = SETTINGS | {
        "sslQuorum": "true",
        "admin.portUnification": "true",
        "admin.needClientAuth": "true",
        "authProvider.x": "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
    }
    for prefix in ("ssl", "ssl.quorum"):
        settings |= {f"{prefix}.keyStore.location": store, f"{prefix}.trustStore.location": authority.certificate}
    settings |= {f"quorum.auth.{key}": "true" for key in ("enableSasl", "learnerRequireSasl", "serverRequireSasl")}
    ensemble = start_ensemble(
        ["ferrokeeper"] * 3, settings=settings, admin=True, flags=[jaas.members_flag(sandbox.path)]
    )
    viewed = ensemble[1]
    tls = authority.client_context(authority.issue("carol", "DNS:carol"))
    wait_for_command(viewed, "/commands/ruok", tls)

    of_members = [(ALL, "ip", "127.0.0.1"), (ALL, "x509", "CN=member")]
    readers = [*of_members, (ALL, "digest", digest_of(ALICE)), (ALL, "x509", "CN=carol")]
    holder = hold_lock(ensemble[2], acl(*readers))
    holder.do("setACL", calls.set_acl("/", acl(*readers, (ALL, "digest", digest_of(BOB)))))
    ensemble.wait_equal_zxid()

    for reader in (f"digest {ALICE}", f"digest {SUPER_PASSWORD}", "x509"):
        [first] = complete(viewed, "lock?path=/lock", reader, tls)["participants"]
        assert (first["data"], first["client"]["server"], first["client"]["users"]) == ("secret", 2, ["holder"])
    assert reveals(complete(viewed, "sessions", "x509", tls), holder)
    assert reveals(complete(viewed, "session?who=holder", "x509", tls), holder)
    # Bob operates the ensemble, but may not read the contender.
    assert not reveals(complete(viewed, "lock?path=/lock", f"digest {BOB}", tls), holder)
    for stranger in (None, "digest alice:wrong"):
        for query in VIEWS:
            shown = view(viewed, query, stranger, tls)
            assert not reveals(shown, holder) and (query == "sessions" or REFUSAL in shown["error"])

    # Nor can a stranger claim an identity at the election port, without TLS or without the members' SASL login.
    as_member = authority.client_context(store)
    for secure in (lambda plain: plain, lambda plain: as_member.wrap_socket(plain, server_hostname="127.0.0.1")):
        with secure(socket.create_connection(("127.0.0.1", viewed.election_port), PATIENCE)) as stranger:
            assert relay_as_superuser(stranger, "events") == b""
    viewed.wait_log("Learner not trying to authenticate")


@pytest.mark.extended
@pytest.mark.openssl
@pytest.mark.parametrize(
    "settings, is_believed",
    [
        ({}, False),
        ({"sslQuorum": "true"}, True),
        ({"sslQuorum": "true", "portUnification": "true"}, False),
        ({"sslQuorum": "true", "ssl.quorum.clientAuth": "want"}, False),
        (OPTIONAL_SASL, False),
        (OPTIONAL_SASL | {"quorum.auth.serverRequireSasl": "true"}, True),
    ],
    ids=["open", "TLS", "optional TLS", "optional certificate", "optional SASL", "SASL"],
)
def test_relayed_identity_counts_only_where_members_must_authenticate(sandbox, start_ensemble, settings, is_believed):
    authority = Authority(sandbox)
    stores = {
        "ssl.quorum.keyStore.location": authority.issue("member", "IP:127.0.0.1"),
        "ssl.quorum.trustStore.location": authority.certificate,
    }
    settings = SETTINGS | stores | settings
    ensemble = start_ensemble(
        ["ferrokeeper"] * 2, settings=settings, admin=True, flags=[jaas.members_flag(sandbox.path)]
    )
    holder = hold_lock(ensemble[2], acl((ALL, "digest", digest_of(ALICE))))
    ensemble.wait_equal_zxid()
    # While the root is open, the viewer's own member supplies what needs an identity.
    [first] = complete(ensemble[1], "lock?path=/lock", f"digest {ALICE}")["participants"]
    assert (first["data"], first["client"]["server"]) == ("secret", 2)

    holder.do("setACL", calls.set_acl("/", acl((ALL, "digest", digest_of(ALICE)))))
    ensemble.wait_equal_zxid()

    question = ("sessions", f"digest {ALICE}")
    if not is_believed:
        warnings = lambda: "".join(view(ensemble[1], *question).get("warnings", []))
        eventually("the reason", lambda: "Members do not authenticate" in warnings())
    shown = complete(ensemble[1], *question, warnings=[] if is_believed else ["server 2"])
    assert reveals(shown, holder) == is_believed


@pytest.mark.extended
def test_each_member_applies_its_own_rules(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=SETTINGS, admin=True, start=False)
    strict = ensemble[3]
    strict.settings |= {"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest", "admin.enableServer": "false"}
    strict.admin_port = None
    ensemble.start()
    holder = hold_lock(strict, calls.OPEN)
    ensemble.wait_equal_zxid()

    # The root is open, so a stranger operates the first two members. The third accepts only users.
    for query in ("sessions", "session?who=holder", "slow"):
        eventually("the refusal", lambda: REFUSAL in "".join(view(ensemble[1], query).get("warnings", [])))
        assert not reveals(complete(ensemble[1], query, warnings=["server 3"]), holder)

    # Members do not authenticate here, so any peer may ask. But it counts as anonymous, and can change nothing.
    kill = {"close_session": holder.session.id}
    for member, query, outcome in (
        (ensemble[1], "events", "Ok"),
        (ensemble[1], kill, "Err"),
        (strict, "events", "Err"),
    ):
        with socket.create_connection(("127.0.0.1", member.election_port), PATIENCE) as peer:
            assert [*json.loads(relay_as_superuser(peer, query))] == [outcome]

    # More viewers than threads: neither a frozen member nor members that ask each other may use up the threads.
    strict.pause()
    questions = [(ensemble[sid], query) for sid in (1, 2) for query in VIEWS * 2]
    with ThreadPoolExecutor(len(questions)) as pool:
        list(pool.map(lambda question: complete(*question, warnings=["server 3"]), questions))
