"""What the tests of the AdminServer's and of the dashboard's access control share."""

from harness.server import HttpResponse, Server
from security import calls
from security.calls import ALICE, BOB, READ, acl, digest_of, superuser

PUBLIC_COMMANDS = """configuration connection_stat_reset connections dirs dump environment get_trace_mask hash
    initial_configuration is_read_only last_snapshot leader monitor observer_connection_stat_reset observers ruok
    server_stats set_trace_mask stat_reset stats system_properties voting_view watch_summary watches watches_by_path
    zabstate""".split()
# These need all permissions on the root.
PROTECTED_COMMANDS = ["snapshot", "restore", "shed_connections"]
METHODS_BUT_GET = ("POST", "PUT", "DELETE", "PATCH", "OPTIONS", "CONNECT", "TRACE", "NONSENSE")

AS_ALICE, AS_BOB, AS_SUPERUSER = f"digest {ALICE}", f"digest {BOB}", "digest super:test"
# Name, Authorization header, and the ACL that gives this identity some permissions.
IDENTITIES = [
    ("user", AS_ALICE, lambda bits: acl((bits, "digest", digest_of(ALICE)))),
    ("address", "ip", lambda bits: acl((bits, "ip", "127.0.0.1"))),
    ("network", "ip", lambda bits: acl((bits, "ip", "127.0.0.0/8"))),
    ("world", AS_BOB, lambda bits: acl((bits, "world", "anyone"))),
    (
        "two-entries",
        AS_ALICE,
        lambda bits: acl((bits & READ, "world", "anyone"), (bits & ~READ, "digest", digest_of(ALICE))),
    ),
]


def authorized(authorization: str | None) -> dict[str, str]:
    return {} if authorization is None else {"Authorization": authorization}


def get(server: Server, path: str, authorization: str | None = None) -> HttpResponse:
    return server.http("GET", path, None, authorized(authorization))


def set_root_acl(server: Server, root_acl: bytes) -> None:
    # A new session each time, because a restore drops the sessions that its snapshot does not have.
    root = superuser(server.port)
    root.do("setACL", calls.set_acl("/", root_acl))
    root.close()
