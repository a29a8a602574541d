"""The AdminServer's commands: the same requests go to both servers, and Java's responses are the expectation."""

import re
import time

import pytest

from operations.admin.helpers import BY_IP, HOUR_MS, command, get, populate

pytestmark = [pytest.mark.java, pytest.mark.xdist_group("admin-commands")]

COMMANDS = """
    configuration conf config connection_stat_reset connections cons dirs dump get_trace_mask gtmk is_read_only isro
    last_snapshot lsnp leader lead observer_connection_stat_reset orst observers obsr ruok server_stats srvr
    set_trace_mask set_trace_mask?traceMask=x set_trace_mask?traceMask=300&traceMask=5 stmk?traceMask=306 stats stat
    voting_view watch_summary wchs watches wchc watches_by_path wchp zabstate hash initial_configuration icfg nonsense
""".split()

# Fields whose values must be equal. Of all other fields, only the type is compared.
EQUAL_FIELDS = """
    command error read_only server_state is_read_only num_connections num_paths num_total_watches tick_time
    max_client_cnxns min_session_timeout max_session_timeout server_id client_port_listen_backlog tracemask voting
    zabstate synced_observers node_count last_operation session_timeout interest_ops last_cxid
    num_alive_client_connections provider_null fsync_threshold_exceed_count auth_failed_count
""".split()
# Objects that Java serializes by reflection, in no defined order.
UNORDERED_FIELDS = {"server_stats", "client_response", "client_response_stats", "proposal_stats"}


@pytest.fixture(scope="module")
def java(module_sandbox):
    server = module_sandbox.server({"maxSessionTimeout": HOUR_MS}, "java", admin=True)
    module_sandbox.on_close(populate(server).lose)
    return server


@pytest.fixture(scope="module")
def ferrokeeper(module_sandbox):
    # Ferrokeeper's AdminServer is on by default.
    settings = {"maxSessionTimeout": HOUR_MS, "admin.enableServer": None}
    server = module_sandbox.server(settings, "ferrokeeper", admin=True)
    module_sandbox.on_close(populate(server).lose)
    return server


def shape(value, field=None):
    """The field names of a JSON value, their order and their types; and the values of EQUAL_FIELDS."""
    if isinstance(value, dict):
        items = [("number" if key.lstrip("-").isdigit() else key, shape(item, key)) for key, item in value.items()]
        if field == "expiry_time_to_session_ids":  # Java keeps empty buckets for a while.
            items = [item for item in items if item[1] != ["list"]]
        return sorted(items, key=repr) if field in UNORDERED_FIELDS else items
    if isinstance(value, list):
        return ["list"] + [shape(item, field) for item in value]
    if field in EQUAL_FIELDS:
        return value
    if isinstance(value, str) and re.fullmatch(r"127\.0\.0\.1:\d+", value):
        return "address"
    return type(value).__name__


@pytest.mark.parametrize("name", COMMANDS)
def test_response_has_javas_fields(java, ferrokeeper, name):
    expected, actual = get(java, f"/commands/{name}"), get(ferrokeeper, f"/commands/{name}")
    assert actual.status == expected.status
    assert actual.headers["content-type"] == expected.headers["content-type"]
    assert shape(actual.json()) == shape(expected.json())


@pytest.mark.parametrize(
    "name", "ruok watches watches_by_path connections configuration leader voting_view watch_summary zabstate".split()
)
def test_response_has_javas_formatting(java, ferrokeeper, name):
    def normalized(server):
        text = get(server, f"/commands/{name}").body.decode()
        return re.sub(r"\d+", "0", text.replace(str(server.directory), "DIR"))

    assert normalized(ferrokeeper) == normalized(java)


@pytest.mark.parametrize("path", ["/commands", "/commands/"])
def test_index_page(java, ferrokeeper, path):
    assert get(ferrokeeper, path).body == get(java, path).body


def test_environment_has_javas_keys(java, ferrokeeper):
    assert command(java, "env").keys() <= command(ferrokeeper, "env").keys()


def test_system_properties_have_javas_keys(java, ferrokeeper):
    missing = command(java, "sysp").keys() - command(ferrokeeper, "sysp").keys()
    # The one key that only Java's zoo.cfg has.
    assert [key for key in missing if key.startswith("zookeeper.")] == ["zookeeper.admin.enableServer"]


def test_monitor_has_javas_keys_and_types(java, ferrokeeper):
    expected, actual = command(java, "mntr"), command(ferrokeeper, "mntr")
    # A namespace's summary appears with its first sample.
    assert [key for key in expected if key not in actual and not key.endswith("_per_namespace")] == []
    common = expected.keys() & actual.keys()
    assert {key: type(actual[key]) for key in common} == {key: type(expected[key]) for key in common}
    assert list(actual)[:2] == ["version", "server_state"]


@pytest.mark.parametrize(
    ("method", "path", "body", "authorization"),
    [
        ("GET", "/commands/ruok", None, None),
        ("HEAD", "/commands/ruok", None, None),
        ("PUT", "/commands/ruok", b"x", None),
        ("DELETE", "/commands/ruok", None, None),
        ("TRACE", "/commands/ruok", None, None),
        ("GET", "/elsewhere", None, None),
        ("GET", "/commandsx", None, None),
        ("POST", "/commands", None, None),
        ("POST", "/commands/nonsense", b"", None),
        ("GET", "/commands/snapshot", None, None),
        ("GET", "/commands/snapshot", None, ""),
        ("GET", "/commands/snapshot", None, "nope a:b"),
        ("GET", "/commands/snapshot", None, "digest"),
        ("GET", "/commands/snapshot", None, "digest a b"),
        ("GET", "/commands/snapshot", None, "x509"),
        ("GET", "/commands/snapshot", None, "digest a:b"),
        ("GET", "/commands/snap?streaming=false", None, "ip"),
        ("GET", "/commands/restore", None, None),
        ("POST", "/commands/restore", b"x", None),
        ("POST", "/commands/restore", b"junk", "digest a:b"),
        ("POST", "/commands/rest", None, "digest a:b"),
    ],
)
def test_status_is_javas(java, ferrokeeper, method, path, body, authorization):
    time.sleep(0.01)  # longer than the rate limiter's interval
    headers = {} if authorization is None else {"Authorization": authorization}
    expected, actual = java.http(method, path, body, headers), ferrokeeper.http(method, path, body, headers)
    assert actual.status == expected.status
    if expected.headers["content-type"] == "application/json" and method != "HEAD":
        assert actual.json() == expected.json()


def test_wrong_method_gets_405_where_java_fails(java, ferrokeeper):
    assert java.http("POST", "/commands/ruok").status == 500
    response = ferrokeeper.http("POST", "/commands/ruok")
    assert (response.status, response.headers["allow"]) == (405, "GET")
    assert get(ferrokeeper, "/commands/restore", BY_IP).status == 405


@pytest.mark.curl
def test_curl(java, ferrokeeper, sandbox):
    for server in (java, ferrokeeper):
        done = sandbox.run(["curl", "-sS", "--fail", f"http://127.0.0.1:{server.admin_port}/commands/ruok"])
        assert done.stdout == '{\n  "command" : "ruok",\n  "error" : null\n}'
