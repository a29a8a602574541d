"""Reconfig requests that must be rejected, and their error codes, on the leader and on followers."""

import re

from ensemble.mixes import mixes
from ensemble.scenario import (
    BAD_ARGUMENTS,
    MARSHALLING_ERROR,
    NEW_CONFIG_NO_QUORUM,
    NO_AUTH,
    RECONFIG_DISABLED,
    ReconfigScenario,
    connected,
    super_session,
)
from harness.trees import CONFIG
from harness.wire import BAD_VERSION

SETTINGS = ReconfigScenario.SETTINGS

# (user, request, error) for an ensemble of servers 1 to 3. `{2}` stands for the line of server 2, and `{2:observer}`
# for the same line with the role observer.
REJECTED = [
    # The ACL is checked last.
    (None, {"leaving": "1"}, NO_AUTH),
    (None, {"members": "{1},{2},{3}"}, NO_AUTH),
    (None, {}, NO_AUTH),
    (None, {"leaving": "x"}, MARSHALLING_ERROR),
    (None, {"leaving": "1,2,3"}, BAD_ARGUMENTS),
    (None, {"leaving": "1", "version": 12345}, BAD_VERSION),
    (
        None,
        {"joining": "server.9=127.0.0.1:10:11;12,server.8=127.0.0.1:13:14;15,server.7=127.0.0.1:16:17;18"},
        NEW_CONFIG_NO_QUORUM,
    ),
    ("super", {"leaving": "1", "version": 0}, BAD_VERSION),
    ("super", {"leaving": "1 2"}, MARSHALLING_ERROR),
    ("super", {"leaving": "x", "version": 1}, BAD_VERSION),
    ("super", {"joining": "server.9=nonsense"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9="}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=127.0.0.1:10:11;12=13"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=127.0.0.1:10:11"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=127.0.0.1:10:10;12"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=127.0.0.1:10;12"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=127.0.0.1:10:11:voter;12"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=127.0.0.1:ten:11;12"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=127.0.0.1:10:11;x"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=127.0.0.1:10:70000;12"}, MARSHALLING_ERROR),
    ("super", {"joining": "server.9=127.0.0.1:10:11;70000"}, MARSHALLING_ERROR),
    ("super", {"joining": "server.9=127.0.0.1:10:-1;12"}, MARSHALLING_ERROR),
    ("super", {"joining": "server.9=127.0.0.1:10:99999999999;12"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.x=127.0.0.1:10:11;12"}, MARSHALLING_ERROR),
    ("super", {"joining": "server.9=127.0.0.1:10:11|127.0.0.2:10:11;12"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=127.0.0.1:10:11;12;x"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=[::1:10:11;12"}, BAD_ARGUMENTS),
    ("super", {"joining": "server.9=10.9.9.9:10:11;12,server.8=10.9.9.9:11:13;14"}, BAD_ARGUMENTS),
    ("super", {"members": ""}, MARSHALLING_ERROR),
    ("super", {"members": "{1:observer}"}, MARSHALLING_ERROR),
    ("super", {"members": "{1},{2},x=y"}, BAD_ARGUMENTS),
    ("super", {"members": "{1},{2},server.x=127.0.0.1:10:11"}, MARSHALLING_ERROR),
    ("super", {"members": "{1},{2},server.9=127.0.0.1:10"}, BAD_ARGUMENTS),
    ("super", {"members": "{1},{2},version=zzz"}, MARSHALLING_ERROR),
    ("super", {"members": "{1},{2},group.1=1"}, BAD_ARGUMENTS),
    ("super", {"members": "{1},{2},group.1=1:2,group.2=2"}, BAD_ARGUMENTS),
    ("super", {"members": "{1},{2},group.1=1:2:7"}, MARSHALLING_ERROR),
    ("super", {"members": "{1},{2},groups=1:2"}, MARSHALLING_ERROR),
    ("super", {"members": "{1},{2},weight.1=1"}, BAD_ARGUMENTS),
    ("super", {"members": "{1},server.9=127.0.0.1:10:11;12"}, NEW_CONFIG_NO_QUORUM),
    ("super", {"members": "{1},server.9=127.0.0.1:10:11;12", "joining": "x"}, NEW_CONFIG_NO_QUORUM),
]


def assert_rejected(ensemble, requests):
    def expand(match):
        return ensemble[int(match[1])].line.replace(":participant", match[2] or ":participant")

    wrong = []
    for server in ensemble:
        sessions = {None: connected(server), "super": super_session(server)}
        for user, template, expected in requests:
            request = {
                key: re.sub(r"\{(\d)(:observer)?\}", expand, value) if isinstance(value, str) else value
                for key, value in template.items()
            }
            if (result := sessions[user].reconfig(**request)) != expected:
                wrong.append(f"{server}: {request} by {user} returned {result}, expected {expected}")
        for session in sessions.values():
            session.close()
    assert not wrong, "\n".join(wrong)


def assert_accepted(session, **request):
    result = session.reconfig(**request)
    assert not isinstance(result, int), f"{request} failed with error {result}"
    session.close()


@mixes(release=["java", "ferrokeeper", "ferrokeeper,java,java-3.8"])
def test_invalid_requests(start_mix):
    ensemble = start_mix(settings=SETTINGS)
    assert_rejected(ensemble, REJECTED)

    # Hierarchical quorums allow only non-incremental changes.
    members = ",".join(server.line for server in ensemble)
    assert_accepted(super_session(ensemble[1]), members=f"{members},group.1=1:2:3")
    incremental = [("super", {"leaving": "1"}), ("super", {"joining": "{1}"}), (None, {})]
    assert_rejected(ensemble, [(user, request, BAD_ARGUMENTS) for user, request in incremental])
    assert_accepted(super_session(ensemble[1]), members=members)


@mixes(release=["java", "ferrokeeper"])
def test_standalone_enabled_requires_two_voters(start_mix):
    assert_rejected(
        start_mix(settings=SETTINGS | {"standaloneEnabled": "true"}),
        [
            ("super", {"leaving": "1,2"}, BAD_ARGUMENTS),
            ("super", {"members": "{1}"}, BAD_ARGUMENTS),
            ("super", {"members": ""}, BAD_ARGUMENTS),
            ("super", {"members": "{1},{2:observer}"}, MARSHALLING_ERROR),
            ("super", {"members": "{1:observer}"}, MARSHALLING_ERROR),
        ],
    )


@mixes(release=["ferrokeeper"])
def test_reconfig_disabled(start_mix):
    ensemble = start_mix(settings=SETTINGS | {"reconfigEnabled": "false"})
    requests = ({"leaving": "1"}, {"leaving": "x", "version": 3}, {"members": "nonsense"})
    assert_rejected(ensemble, [("super", request, RECONFIG_DISABLED) for request in requests])
    for server in ensemble:
        session = super_session(server)
        data, stat = session.get(CONFIG)
        session.close()
        assert data.endswith(b"\nversion=0")
        assert stat.mzxid == 0
        assert list(server.directory.glob("zoo.cfg*")) == [server.config]


@mixes(release=["ferrokeeper"])
def test_skip_acl_lets_anybody_reconfigure(start_mix):
    ensemble = start_mix(settings=SETTINGS | {"skipACL": "yes"})
    assert_accepted(connected(ensemble[1]), leaving="1")
