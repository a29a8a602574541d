"""Events survive a restart, and their file never gets in the server's way."""

import os

import pytest

from harness.waiting import eventually


@pytest.fixture
def server(start_server):
    return start_server(kind="ferrokeeper")


@pytest.fixture
def file(server):
    return server.data / "ferrokeeper/events-0"


def starts(answer):
    return [event["unix_ms"] for event in answer["events"] if event["kind"] == "start"]


def test_events_survive_a_crash_a_stop_and_a_torn_file(server, file, ask):
    [first] = starts(ask(server, "events"))
    eventually("the event in the file", lambda: file.exists() and '"started"}' in file.read_text())
    server.kill()
    damage = b'\xff\0\n{"unix_ms":99999999999999,"event":"started"}'
    file.write_bytes(damage + file.read_bytes() + b'\n{"unix_ms":1,"event":"unknown"}\n{"unix_ms":2,"ev')
    server.start().stop()
    found = starts(ask(server.start(), "events", until=lambda answer: first in starts(answer)))
    assert len(found) == len(set(found)) == 3


@pytest.mark.parametrize("fault", ["unwritable", "full", "hanging"])
def test_server_works_without_the_file(server, file, ask, fault):
    server.stop()
    file.unlink()
    {"unwritable": file.mkdir, "full": lambda: file.symlink_to("/dev/full"), "hanging": lambda: os.mkfifo(file)}[
        fault
    ]()
    server.start()
    if fault != "hanging":
        server.wait_log("cannot write the client log or the events")
    server.session().ensure("/a")
    assert len(starts(ask(server, "events"))) == 1
    server.kill()
