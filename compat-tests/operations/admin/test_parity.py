"""After the same workload, an ensemble of ours reports what one of Java's reports."""

import fnmatch
import re
import socket

import pytest

from harness import wire
from harness.session import EPHEMERAL
from harness.waiting import PATIENCE, eventually
from operations.admin.helpers import get
from operations.handbook.pages import HANDBOOK

pytestmark = [pytest.mark.java, pytest.mark.xdist_group("admin-parity")]

SETTINGS = {"enforceQuota": "true", "leader.ackLoggingFrequency": 1, "nio.sessionlessCnxnTimeout": 3000}
ROLES = ["leader", "follower", "observer"]
COMMANDS = "conf cons dirs hash icfg isro lead lsnp obsr ruok srvr stat voting_view wchs zabstate".split()
QUOTA_EXCEEDED = -125
# Whether these are above zero depends on the machine's speed. The count of a summary says whether it is recorded.
DEPENDS_ON_TIMING = re.compile(
    r"(avg|min|max|sum|p\d+)_(?!client_response_size|proposal_size).*|outstanding_.*s|pending_syncs|stale_.*"
    r"|(diff|snap|connection_drop)_count|cnt_inflight_.*|quit_leading.*|cnxn_closed_without.*"
)


@pytest.fixture(scope="module")
def members(module_sandbox):
    """For each role, Java's member and ours."""
    ensembles = [module_sandbox.ensemble([kind] * 2, [kind], SETTINGS, admin=True) for kind in ("java", "ferrokeeper")]
    servers = [member for ensemble in ensembles for member in ensemble]
    # At every member, because Java may also expire a probe that arrived early in its startup.
    silent = [socket.create_connection(("127.0.0.1", member.port), PATIENCE) for member in servers]
    for member in servers:
        work(member)
    assert {connection.recv(1) for connection in silent} == {b""}
    return {role: [member for member in servers if member.mode() == role] for role in ROLES}


def work(member):
    session, root = member.session(60_000), f"/app{member.sid}"
    session.read_timeout_s = PATIENCE
    for path in (root, f"/zookeeper/quota{root}"):
        session.ensure(path, bytes(100))
    session.ensure(f"/zookeeper/quota{root}/zookeeper_limits", b"count=-1,bytes=9999=;countHardLimit=2")
    session.ensure(f"/zookeeper/quota{root}/zookeeper_stats", b"count=0,bytes=0")
    session.exists(f"{root}/a", watch=True)
    session.children(root, watch=True)
    session.create(f"{root}/a", flags=EPHEMERAL)
    assert session.write(wire.CREATE, wire.create_body(f"{root}/b", b"", 0))[0] == QUOTA_EXCEEDED
    session.get(root, watch=True)
    session.set(root, b"changed")
    session.sync()
    session.lose()
    session.exists(f"{root}/a", watch=True)
    session.delete(f"{root}/a")
    session.close()


def moving(member):
    values = {name: float(value) for name, value in member.mntr().items() if re.fullmatch(r"[\d.]+", value)}
    return {
        name.removeprefix("cnt_") for name, value in values.items() if value and not DEPENDS_ON_TIMING.fullmatch(name)
    }


@pytest.mark.parametrize("role", ROLES)
def test_each_metric_that_moves_with_java_moves_here_or_is_listed(members, role):
    java, ours = members[role]
    section = (HANDBOOK / "metrics.md").read_text().split("\n## Metrics that stay at zero\n")[1].split("\n#")[0]
    listed = re.findall(r"`(.*?)`", "".join(re.findall(r"^\|.*?\|", section, re.M)))

    def missing():
        """Asks Java each time, because its gauges may still count the last session."""
        expected = {name for name in moving(java) if not any(fnmatch.fnmatch(name, pattern) for pattern in listed)}
        assert len(expected) > 40
        return sorted(expected - moving(ours))

    eventually(lambda: f"{missing()} to move", lambda: not missing(), interval=0.2)


def types(value, path=""):
    """The type of each field of a JSON value. Lists are left out, because their length depends on timing."""
    if not isinstance(value, dict):
        return {path: type(value).__name__}
    return {name: kind for key, item in value.items() for name, kind in types(item, f"{path}/{key}").items()}


@pytest.mark.parametrize("role", ROLES)
def test_responses_have_javas_types(members, role):
    java, ours = (
        types({name: get(member, f"/commands/{name}").json() for name in COMMANDS}) for member in members[role]
    )
    # A Java member knows no `initial_configuration`.
    assert java.items() - ours.items() <= {("/icfg/initial_configuration", "NoneType")}
