"""The audit log has ZooKeeper's format and contains no secrets. Also covers the text and JSON formats of the log."""

import json
import os
import pwd
import re
import struct

import pytest

from harness.project import FERROKEEPER
from harness.session import EPHEMERAL, SEQUENTIAL, multi_body
from harness.wire import CREATE, MULTI, create_body, text

pytestmark = pytest.mark.xdist_group("audit")

AUDIT = {"audit.enable": "true"}
SECRETS = ("topsecret", "topdata", "CzyEiIhJbEKuPbEMpx6Yi")
SCRIPT = """\
addauth digest bob:topsecret
create /a data
create /a data
create -s /a/s- data
create -e /a/e topdata
set /a topdata
setAcl /a/e digest:bob:CzyEiIhJbEKuPbEMpx6Yi/s0Tlw=:cdrwa,world:anyone:r
delete /missing
deleteall /a/e
create -e /gone
get /a
"""
# With spaces where the log has tabs.
RECORDS = """\
user={user} operation=serverStart result=success
{client} operation=create znode=/a znode_type=persistent result=success
{client} operation=create znode=/a znode_type=persistent result=failure
{client} operation=create znode=/a/s-0000000000 znode_type=persistent_sequential result=success
{client} operation=create znode=/a/e znode_type=ephemeral result=success
{client} operation=setData znode=/a result=success
{client} operation=setAcl znode=/a/e acl=digest:bob:cdrwa,world:anyone:r result=success
{client} operation=delete znode=/missing result=failure
{client} operation=delete znode=/a/e result=success
{client} operation=create znode=/gone znode_type=ephemeral result=success
session=0xN user={user} operation=ephemeralZNodeDeletionOnSessionCloseOrExpire znode=/gone result=success
user={user} operation=serverStop result=invoked
"""
# The opcodes that ClickHouse Keeper adds.
CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE, CHECK_STAT, TRY_REMOVE = range(501, 506)


def log_of_script(sandbox, log_format):
    server = sandbox.server(AUDIT, "ferrokeeper", env={"FERROKEEPER_LOG_FORMAT": log_format})
    server.wait_log("serving as a standalone server")  # The port opens just before serverStart is recorded.
    sandbox.run([FERROKEEPER, "cli", "-server", server.connect_string, "--quiet"], input=SCRIPT, check=False)
    server.stop()
    return server.log()


@pytest.fixture(scope="module")
def text_log(module_sandbox):
    return log_of_script(module_sandbox, "text")


@pytest.fixture(scope="module")
def json_log(module_sandbox):
    return log_of_script(module_sandbox, "json")


def test_records(text_log):
    records = [line.rpartition(" - ")[2] for line in text_log.splitlines() if "Slf4jAuditLogger" in line]
    expected = RECORDS.format(
        user=pwd.getpwuid(os.geteuid()).pw_name, client="session=0xN user=127.0.0.1,bob ip=127.0.0.1"
    )
    assert [re.sub("0x[0-9a-f]+", "0xN", record) for record in records] == expected.replace(" ", "\t").splitlines()


def test_failures_are_logged_as_errors(text_log):
    failures = [line for line in text_log.splitlines() if "result=failure" in line]
    assert failures
    assert [line for line in failures if " - ERROR [" not in line] == []


def test_no_secret_is_logged(text_log, json_log):
    assert [secret for secret in SECRETS if secret in text_log + json_log] == []


def test_text_format(text_log):
    prefix = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d{3} \[myid:\] - (INFO |WARN |ERROR) \[[^]]+@\d+\] - "
    assert [line for line in text_log.splitlines() if not re.match(prefix, line)] == []


def test_json_format(json_log):
    entries = [json.loads(line) for line in json_log.splitlines()]
    for entry in entries:
        assert entry["level"] and entry["time"].endswith("Z") and "message" in entry
    assert any("operation=create" in entry["message"] for entry in entries)


def test_startup_reports_that_audit_is_enabled(text_log):
    assert "ZooKeeper audit is enabled." in text_log


def test_clickhouse_extensions_are_recorded(start_server):
    server = start_server(AUDIT, "ferrokeeper")
    client = server.connect()
    any_version = struct.pack(">i", -1)
    for path in ("/a", "/a", "/no/parent"):
        client.call(CREATE_IF_NOT_EXISTS, create_body(path, b"", 0))
    client.call(CHECK_NOT_EXISTS, text("/a") + any_version)
    operations = [
        (CHECK_STAT, text("/a") + any_version + b"\xff" * 68),
        (CHECK_NOT_EXISTS, text("/b") + any_version),
        (TRY_REMOVE, text("/b") + any_version),
        (CREATE, create_body("/a/s-", b"", SEQUENTIAL)),
        (REMOVE_RECURSIVE, text("/a") + any_version),
        (CREATE_IF_NOT_EXISTS, create_body("/b", b"", EPHEMERAL)),
    ]
    for _ in range(2):
        client.call(MULTI, multi_body(operations))
    client.call(TRY_REMOVE, text("/b") + any_version)
    client.close()
    server.stop()
    records = [line.rpartition("operation=")[2] for line in server.log().splitlines() if "ip=" in line]
    assert [record.replace("\t", " ") for record in records] == [
        "create znode=/a znode_type=persistent result=success",
        "create znode=/no/parent znode_type=persistent result=failure",
        "create znode=/a/s-0000000000 znode_type=persistent_sequential result=success",
        "delete znode=/a/s-0000000000 result=success",
        "delete znode=/a result=success",
        "create znode=/b znode_type=ephemeral result=success",
        "multiOperation result=failure",
        "delete znode=/b result=success",
    ]


def test_audit_is_disabled_by_default(start_server):
    server = start_server(kind="ferrokeeper")
    server.connect().create("/a")
    server.stop()
    assert "ZooKeeper audit is disabled." in server.log()
    assert "operation=" not in server.log()
