"""Servers for the tests of access control: with a superuser, the AdminServer, and sessions that need no pings."""

from typing import Any

from harness.ensemble import Member
from harness.project import KIND
from harness.sandbox import Sandbox
from harness.server import SUPER_DIGEST, Server
from harness.types import Settings

LONG_TIMEOUT_MS = 3_600_000
SETTINGS: Settings = {
    "maxSessionTimeout": LONG_TIMEOUT_MS,
    "DigestAuthenticationProvider.superDigest": SUPER_DIGEST,
    "extendedTypesEnabled": "true",
}
SASL_PROVIDER = {"authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"}


def start_standalone(sandbox: Sandbox, settings: Settings | None = None, kind: str = KIND, **options: Any) -> Server:
    return sandbox.server(SETTINGS | (settings or {}), kind, admin=True, **options)


def start_members(
    sandbox: Sandbox, count: int, settings: Settings | None = None, kind: str = KIND, **options: Any
) -> list[Member]:
    settings = SETTINGS | {"tickTime": 2000} | (settings or {})
    ensemble = sandbox.ensemble([kind] * count, settings=settings, admin=True, **options)
    return [member.wait_serving() for member in ensemble]


def start_sole_member(sandbox: Sandbox, settings: Settings | None = None, kind: str = KIND, **options: Any) -> Member:
    """The leader of an ensemble that has no other participant, and that can be reconfigured."""
    settings = {"standaloneEnabled": "false", "reconfigEnabled": "true"} | (settings or {})
    return start_members(sandbox, 1, settings, kind, **options)[0]
