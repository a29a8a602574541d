"""Servers with something to show, and the browser that looks at them: dashboard.py DIR SCREENSHOTS."""

import os
import struct
import subprocess
import sys
import threading
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
from ports import free_ports  # noqa: E402
from servers import GIVE_UP_S, Server, client  # noqa: E402

DIR, SCREENSHOTS = sys.argv[1:3]
LONG_MS = 3_600_000
MANY = 10_000
SET_ACL = 7


def fill(server):
    session = server.session(timeout_ms=LONG_MS, auth="root:secret")
    session.ensure("/app")
    session.ensure("/app/config", b"retries=3\ncolour=blue\n")
    session.ensure("/app/<b>tags", b"<script>document.title='broken'</script>")
    session.ensure("/app/json", b'{"id":12345678901234567890, "hosts":["a, b"],"none":{ }}')
    session.ensure("/binary", bytes(range(256)))
    session.ensure("/secret", b"nobody may see this")
    session.ensure("/edited", b"before")
    session.ensure("/many")
    # In no order of theirs.
    names = [f"/many/child-{at * 7919 % MANY:05d}" for at in range(MANY)]
    for at in range(0, MANY, 1000):
        parts = [(client.CREATE2, client.create_body(name, b"x", 0)) for name in names[at:at + 1000]]
        error, _ = session.write(client.MULTI, client.multi_body(parts))
        assert error == 0, error
    session.create("/app/lock", b"", flags=1)
    session.get("/app/lock", watch=True)
    # digest of root:secret
    acl = struct.pack(">ii", 1, 31) + client.text("digest") + client.text("root:J1scEM42CKaLPP5+ElgpgGsuONg=")
    error, _ = session.write(SET_ACL, client.text("/secret") + acl + struct.pack(">i", -1))
    assert error == 0, error
    return session


def load(session, stop):
    """Half writes, half reads, until told to stop."""
    at = 0
    while not stop.is_set():
        session.set("/app/config", b"retries=%d\ncolour=blue\n" % at)
        session.get("/app/config")
        at += 1
    session.close()


def browse(*arguments):
    command = ["timeout", "300", "node", "dashboard.mjs", SCREENSHOTS, *map(str, arguments)]
    return subprocess.run(command, cwd=DIR).returncode


def main():
    stop = threading.Event()
    longer = (f"maxSessionTimeout={LONG_MS}", "admin.dashboard.edit=true")
    with Server("ferrokeeper", os.path.join(DIR, "alone"), *longer) as server:
        session = fill(server)
        loading = threading.Thread(target=load, args=(server.session(timeout_ms=LONG_MS), stop))
        loading.start()
        failed = browse("alone", server.admin, MANY)
        stop.set()
        loading.join()
        session.close()
    # Without addresses of clients, as most configurations are: members have to find out the rest.
    ports = free_ports(6)
    lines = [f"server.{n}=127.0.0.1:{ports[2 * n - 2]}:{ports[2 * n - 1]}" for n in (1, 2, 3)]
    members = {}
    try:
        for n in (1, 2, 3):
            where = os.path.join(DIR, f"member{n}")
            os.makedirs(where + "/data")
            with open(where + "/data/myid", "w") as out:
                out.write(str(n))
            members[n] = Server("ferrokeeper", where, *lines, "initLimit=10", "syncLimit=5", wait=False)
        for member in members.values():
            member.await_ready()
        state = {n: member.command("srvr")["server_stats"]["server_state"] for n, member in members.items()}
        leader = next(n for n in members if state[n] == "leader")
        one, other = (n for n in members if n != leader)
        end = time.monotonic() + GIVE_UP_S
        while members[leader].command("mntr")["synced_followers"] < 2:
            assert time.monotonic() < end
            time.sleep(0.05)
        for n, member in members.items():
            failed |= browse("ensemble", member.admin, n, leader)
        session = members[leader].session(timeout_ms=LONG_MS)
        for path in ("/app", "/app/config"):
            session.ensure(path)
        stop.clear()
        loading = threading.Thread(target=load, args=(session, stop))
        loading.start()
        # For pictures with something to see in their charts.
        time.sleep(float(os.environ.get("BUSY_S", 0)))
        failed |= browse("busy", members[leader].admin, leader)
        stop.set()
        loading.join()
        members[one].stop()
        failed |= browse("down", members[other].admin, other, one)
        members[leader].stop()
        failed |= browse("lost", members[other].admin, other)
    finally:
        for member in members.values():
            member.stop()
    sys.exit(failed)


main()
