"""The dashboard in headless Chromium. This module sets up the servers; the checks are in dashboard.mjs.

SCREENSHOTS names a directory that keeps the screenshots. BUSY_S is how many seconds the ensemble is under load before
the browser opens. To renew the README's pictures, from the top of the repository:

    SCREENSHOTS=/tmp/shots BUSY_S=600 compat-tests/run release operations/dashboard -k test_ensemble
    SCREENSHOTS=/tmp/shots compat-tests/run operations/dashboard -k test_any_member
    pngquant - < /tmp/shots/busy-overview.png > src/handbook/pictures/desktop.png
    pngquant - < /tmp/shots/whole-lock.png > src/handbook/pictures/lock.png
"""

import json
import os
import shutil
import time
from pathlib import Path

import pytest

from harness import cases, jaas
from harness.ensemble import Ensemble, Member
from harness.node import node_modules
from harness.preload import preload_library
from harness.session import EPHEMERAL, SEQUENTIAL, multi_body
from harness.waiting import eventually
from harness.wire import CREATE2, MULTI, create_body
from operations.admin.helpers import HOUR_MS, command, open_session, restrict, under_load

pytestmark = [pytest.mark.extended, pytest.mark.node, pytest.mark.chromium]

HERE = Path(__file__).parent
BUSY_S = float(os.environ.get("BUSY_S", "0"))
CHILDREN = 10_000


class MemberWithoutClientAddress(Member):
    """As in most configurations, the server lines name no client port: the members must discover one another's."""

    @property
    def line(self):
        return f"server.{self.sid}=127.0.0.1:{self.quorum_port}:{self.election_port}"

    def default_settings(self):
        return super().default_settings() | {"clientPort": self.port, "clientPortAddress": "127.0.0.1"}


class EnsembleWithoutClientAddresses(Ensemble):
    member = MemberWithoutClientAddress


@pytest.fixture
def browse(sandbox, subtests):
    """browse(scenario, server, **parameters) runs a scenario of dashboard.mjs, and reports each check."""
    # Node looks for packages next to the script.
    script = shutil.copy(HERE / "dashboard.mjs", sandbox.path)
    (sandbox.path / "node_modules").symlink_to(node_modules(HERE))
    screenshots = Path(os.environ.get("SCREENSHOTS") or sandbox.path / "screenshots").absolute()
    screenshots.mkdir(parents=True, exist_ok=True)
    # Chromium aborts its requests whenever an interface changes, as when another test starts a container.
    env = {"LD_PRELOAD": str(preload_library("no_netlink"))}

    def run(scenario, server, **parameters):
        arguments = [scenario, server.admin_port, screenshots, json.dumps(parameters)]
        done = sandbox.run(["node", script, *arguments], env=env, check=False)
        results = [cases.Case(**json.loads(line)) for line in done.stdout.splitlines()]
        prefix = f"{scenario}, {server.directory.name}: " if isinstance(server, Member) else ""
        cases.report(subtests, (case._replace(name=prefix + case.name) for case in results), done)

    return run


def create_tree(session):
    session.ensure("/app")
    session.ensure("/app/config", b"retries=3\ncolour=blue\n")
    session.ensure("/app/<b>tags", b"<script>document.title='broken'</script>")
    session.ensure("/app/json", b'{"id":12345678901234567890, "hosts":["a, b"],"none":{ }}')
    session.ensure("/binary", bytes(range(256)))
    session.ensure("/secret", b"nobody may see this")
    session.ensure("/many")
    shuffled = [f"/many/child-{number * 7919 % CHILDREN:05d}" for number in range(CHILDREN)]
    for start in range(0, CHILDREN, 1000):
        creates = [(CREATE2, create_body(path, b"x", 0)) for path in shuffled[start : start + 1000]]
        error, _ = session.write(MULTI, multi_body(creates))
        assert error == 0
    session.create("/app/lock", flags=1)
    restrict(session, "/secret")


def test_standalone(start_server, browse):
    settings = {"maxSessionTimeout": HOUR_MS}
    server = start_server(settings, "ferrokeeper", admin=True, start=False)
    server.set_disk_faults()
    server.start()
    session = open_session(server, auth="root:secret")
    create_tree(session)
    server.set_disk_faults(slow_ms=1000)
    session.ensure("/stalled")
    server.set_disk_faults()
    watcher = open_session(server)
    watcher.get("/app/lock", watch=True)
    with under_load(server):
        browse("standalone", server, children=CHILDREN)
    session.close()


@pytest.mark.timeout(900 + BUSY_S)
@pytest.mark.slow
@pytest.mark.release
def test_ensemble(start_ensemble, browse):
    settings = {"tickTime": 2000, "initLimit": 10, "syncLimit": 5}
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=settings, admin=True, cls=EnsembleWithoutClientAddresses)
    leader, (victim, survivor) = ensemble.leader(), ensemble.followers()
    eventually("both followers to sync", lambda: command(leader, "mntr")["synced_followers"] == 2)
    for member in ensemble:
        browse("idle", member, sid=member.sid, leader=leader.sid)

    session = open_session(leader)
    session.ensure("/app")
    session.ensure("/app/config")
    session.close()
    with under_load(leader):
        time.sleep(BUSY_S)
        browse("busy", leader)

    victim.stop()
    browse("degraded", survivor, stopped=victim.sid)
    leader.stop()
    browse("leaderless", survivor)


def test_stalled_disk(start_ensemble, browse):
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings={"syncLimit": 1000}, admin=True, start=False)
    for member in ensemble:
        member.set_disk_faults()
    ensemble.start()
    leader, (stalled, _) = ensemble.leader(), ensemble.followers()
    stalled.set_disk_faults(slow_ms=HOUR_MS)
    leader.session().ensure("/a")
    browse("stalled", leader, stalled=stalled.sid)


def test_any_member_answers_for_all(sandbox, start_ensemble, browse):
    settings = {"syncLimit": 1000, "election.failureTimeoutMs": HOUR_MS, "maxSessionTimeout": HOUR_MS}
    # The root is protected, and the viewer's identity counts at other members only if members authenticate.
    settings |= {f"quorum.auth.{key}": "true" for key in ("enableSasl", "learnerRequireSasl", "serverRequireSasl")}
    flags = [jaas.members_flag(sandbox.path)]
    ensemble = start_ensemble(["ferrokeeper"] * 3, settings=settings, flags=flags, admin=True, start=False)
    for member in ensemble:
        member.set_disk_faults()
    ensemble.start()
    leader, (viewed, other) = ensemble.leader(), ensemble.followers()
    holder, *waiters = sessions = [
        open_session(member, auth=f"{user}:secret")
        for member, user in [(other, "billing"), (leader, "shipping"), (viewed, "reports")]
    ]
    holder.ensure("/locks")
    holder.ensure("/locks/orders")
    for number, session in enumerate(sessions, 1):
        session.create("/locks/orders/lock-", b"worker-%d.example.com" % number, flags=EPHEMERAL | SEQUENTIAL)
    for number, session in enumerate(waiters):
        session.exists(f"/locks/orders/lock-{number:010d}", watch=True)
    for member in ensemble:
        member.set_disk_faults(slow_ms=500)
    holder.ensure("/stalled")
    for member in ensemble:
        member.set_disk_faults()
    restrict(holder, "/", world_readable=True)
    ensemble.wait_equal_zxid()
    browse("whole", viewed, holder=other.sid)
    other.pause()
    browse("partial", viewed, frozen=other.sid)
