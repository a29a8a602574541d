"""Whatever was recoverable before one of our commands is recoverable after it.

A seed draws a site, and a sequence of writes, accidents and procedures. The operator picks files and moments at random, so
most are the wrong ones, and some commands are killed at a system call. After each step, `tree dump` must still find every
earlier tree in some server's files, quarantine or backup. Each procedure must also do what it promises.
"""

import contextlib
import shutil

import pytest

from harness.project import SEED
from harness.server import SUPER_PASSWORD
from harness.session import set_body
from harness.waiting import eventually
from harness.wire import DELETE, SET, text
from operations.retries.site import QUEUE, TOP, Interrupted, Site

pytestmark = [pytest.mark.seeded, pytest.mark.strace]

STEPS = 10
SEQUENTIAL, ANY_VERSION = 2, b"\xff" * 4
FILE_CALLS = ("/^rename", "/sync$", "/^(un)?link|^mkdir")
AS_SUPER_USER = {"Authorization": f"digest {SUPER_PASSWORD}"}

# -- clients and accidents --


@contextlib.contextmanager
def client(site):
    """A connection whose writes end in a tree that has never existed before."""
    connection = site.servers[0].connect()
    yield connection
    assert connection.call(SET, set_body(TOP, site.random.randbytes(8).hex().encode(), -1))[0] == 0
    zxid = connection.last_zxid
    connection.close()
    site.record(zxid)


def write(site):
    with client(site) as connection:
        if not connection.exists(QUEUE):
            connection.create(QUEUE)
        for _ in range(site.random.randint(1, 3)):
            connection.create(f"{QUEUE}/item-", b"item", SEQUENTIAL)


def delete_subtree(site):
    with client(site) as connection:
        for path in sorted(site.tree().keys() - {TOP}, reverse=True):
            assert connection.call(DELETE, text(path) + ANY_VERSION)[0] == 0


def write_under_a_slow_clock(site):
    connection = site.servers[0].connect()
    site.shift_clock(-600)
    connection.create("/other-", b"", SEQUENTIAL)
    site.shift_clock(0)
    connection.close()


def restart(site):
    site.stop()
    site.start()


def lose_disk(site):
    """Hits the member that a backup asks first."""
    site.ensemble.wait_equal_zxid()
    member = site.servers[0]
    member.kill()
    member.wipe()
    shutil.rmtree(member.directory / "log", ignore_errors=True)
    site.forget_lost()
    site.start()


# -- procedures while the servers run --


def run_until_done(site, calls, *arguments, **options):
    """Perhaps kills the command once."""
    try:
        site.run(*arguments, kill_at=site.chance(0.5) and calls, **options)
    except Interrupted:
        print("  killed")
        site.assert_nothing_lost()
        site.run(*arguments, **options)


def back_up(site):
    options = ["--full"] * site.chance(0.2)
    run_until_done(site, site.random.choice(FILE_CALLS), "backup", site.backup, "--rotate", *options)
    assert site.tree("--from", site.backup) == site.tree()
    for moment in site.not_backed_up or []:
        assert site.has(("--from", site.backup), moment), f"the backup lacks {moment.zxid}"
    site.not_backed_up = []


def undo(site):
    if not site.moments:
        return
    moment = site.random.choice(site.moments)
    source = site.find(moment)
    # A refusal is harmless, because the zxid works.
    assert site.tree(*source, "--time", moment.time) in (moment.tree, None), "--time has found another moment"
    dump = site.dump(*source, "--zxid", moment.zxid).stdout
    run_until_done(site, "/^send|^write", "tree", "load", "--overwrite", input=dump)
    assert site.tree().items() >= moment.tree.items()


def admin_command(site, method, command, body=None):
    def send():
        response = site.servers[0].http(method, f"/commands/{command}", body, AS_SUPER_USER)
        return response.status != 429 and response

    return eventually("the rate limiter", send)


def download_snapshot(site):
    site.downloads.append((admin_command(site, "GET", "snapshot?streaming=true").body, site.tree()))


def upload_snapshot(site):
    snapshot, tree = site.random.choice(site.downloads)
    [server], before = site.servers, site.tree()
    site.not_backed_up = None
    if site.chance(0.2):
        assert admin_command(site, "POST", "restore", snapshot[: len(snapshot) // 2]).status != 200
        assert site.tree() == before
    elif site.chance(0.5):
        assert admin_command(site, "POST", "restore", snapshot).status == 200
        assert site.tree() == tree
    else:
        site.attach_killer(server, site.random.choice(FILE_CALLS))
        with contextlib.suppress(OSError):
            admin_command(site, "POST", "restore", snapshot)
        server.process.kill()
        server.wait_exit()
        site.start()
        assert site.tree() in (before, tree)


# -- procedures on stopped servers: each returns its commands, and the tree that they lead to --


def empty(servers):
    return [("recover", server.config, "--empty", "--yes") for server in servers]


def from_backup(site, first, _):
    backups = [backup for backup in site.backups() if site.tree("--from", backup)]
    backup = site.random.choice(backups)
    targets = [("--zxid", moment.zxid) for moment in site.moments if site.has(("--from", backup), moment)]
    target = site.random.choice([(), *targets])
    commands = [*empty(site.servers), ("restore", backup, first.config, *target)]
    if site.ensemble:
        commands.append(("ensemble", "recover", first.config, "--yes"))
    return commands, site.tree("--from", backup, *target)


def from_own_files(site, first, others):
    """Continues from one server's data, or from a copy in its quarantine."""
    copy = site.random.choice([(), *(("--quarantine", name) for name in site.copies(first))])
    if not (tree := site.tree("--from", first.config, *copy)):
        return from_backup(site, first, others)
    recover = ("ensemble", "recover") if site.ensemble else ("recover",)
    return [*empty(others), (*recover, first.config, *copy, "--yes")], tree


def recover(site):
    """After an interruption the operator begins again, and need not choose the same procedure."""
    if site.ensemble:
        site.ensemble.wait_equal_zxid()
    site.stop()
    site.not_backed_up = None
    while True:
        first, *others = site.random.sample(site.servers, len(site.servers))
        commands, tree = site.random.choice([from_backup, from_own_files])(site, first, others)
        doomed = site.chance(0.7) and site.random.choice(commands)
        try:
            for command in commands:
                print(" ", *command)
                site.run(*command, kill_at=command == doomed and site.random.choice(FILE_CALLS))
            break
        except Interrupted:
            print("  killed")
            site.assert_nothing_lost()
    site.start()
    assert site.tree() == tree


@pytest.mark.parametrize(
    "number", [pytest.param(n, marks=pytest.mark.extended if n < 12 else pytest.mark.release) for n in range(200)]
)
def test_sequence(sandbox, number):
    site = Site(sandbox, f"{SEED} {number}")
    steps = [write, delete_subtree, write_under_a_slow_clock, restart, *[back_up, undo, recover] * 2]
    steps += [lose_disk] * 2 if site.ensemble else [download_snapshot, upload_snapshot]
    first_steps = [write, back_up, write] if site.ensemble else [write, back_up, download_snapshot, write]
    for step in [*first_steps, *site.random.choices(steps, k=STEPS)]:
        print(step.__name__)
        step(site)
        site.assert_nothing_lost()
