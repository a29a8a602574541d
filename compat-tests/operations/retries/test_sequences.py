"""Whatever was recoverable before one of our commands is recoverable after it.

A seed draws a site, and rounds of writes, accidents and a procedure. The operator is root, and most servers run as another
user. The operator picks files and moments at random, so most are the wrong ones, and some commands are killed at a system
call. After each step, `tree dump` must still find every earlier tree in some server's files, quarantine or backup. Each
procedure must also do what it promises.
"""

import contextlib
import re

import pytest

from harness.project import SEED
from harness.server import SUPER_PASSWORD
from harness.session import set_body
from harness.waiting import eventually
from harness.wire import DELETE, SET, text
from operations.retries.site import QUEUE, TOP, Interrupted, Site, tree_of
from operations.tree.raises import COUNTER, numbers

pytestmark = [pytest.mark.seeded, pytest.mark.strace, pytest.mark.root]

ROUNDS = 4
INTERRUPTIONS_MAX = 3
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
        for path in sorted(site.live_tree().keys() - {TOP}, reverse=True):
            assert connection.call(DELETE, text(path) + ANY_VERSION)[0] == 0


def write_under_a_slow_clock(site):
    connection = site.servers[0].connect()
    site.shift_clock(-600)
    connection.create("/other-", b"", SEQUENTIAL)
    site.shift_clock(0)
    site.has_had_slow_clock = True
    connection.close()


def restart(site):
    site.stop()
    site.start()


def lose_disk(site):
    """Hits the member that a backup asks first."""
    site.settle()
    member = site.servers[0]
    member.kill()
    site.replace_disk(member)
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
    assert site.tree("--from", site.backup) == site.live_tree()
    backup = site.backups()[0]
    for moment in site.not_backed_up or []:
        assert site.has(backup, moment), f"the backup lacks {moment.zxid}"
    site.not_backed_up = []


def look_up(site, source, moment):
    """Returns the options that select a moment, of which the operator knows only the time."""
    dump = site.dump(*source.options, "--time", moment.time)
    if dump.returncode == 0:
        assert tree_of(dump) == moment.tree, "--time has found another moment"
        return "--time", moment.time
    assert site.has_had_slow_clock, f"--time fails although all clocks were right: {dump.stderr}"
    for zxid in re.findall(r"^  zxid (0x\w+)", dump.stderr, re.MULTILINE):
        if site.tree(*source.options, "--zxid", zxid) == moment.tree:
            return "--zxid", zxid
    raise AssertionError(f"--time names no candidate with the tree at {moment.zxid}: {dump.stderr}")


def undo(site):
    moment = site.random.choice(site.moments)
    sources = site.sources()
    site.random.shuffle(sources)
    source = next(source for source in sources if site.has(source, moment))
    dump = site.dump(*source.options, *look_up(site, source, moment)).stdout
    run_until_done(site, "/^send|^write", "tree", "load", "--overwrite", input=dump)
    assert site.has(source, moment), "the load has purged the history that its dump came from"
    assert site.live_tree().items() >= moment.tree.items()
    if used := [int(path[-10:]) for path in moment.tree.keys() - {TOP, QUEUE}]:
        assert numbers(site.servers[0], QUEUE)[COUNTER] > max(used)


def admin_command(site, method, command, body=None):
    def send():
        response = site.servers[0].http(method, f"/commands/{command}", body, AS_SUPER_USER)
        return response.status != 429 and response

    return eventually("the rate limiter", send)


def download_snapshot(site):
    site.downloads.append((admin_command(site, "GET", "snapshot?streaming=true").body, site.live_tree()))


def upload_snapshot(site):
    snapshot, tree = site.random.choice(site.downloads)
    [server], before = site.servers, site.live_tree()
    site.not_backed_up = None
    if site.chance(0.2):
        assert admin_command(site, "POST", "restore", snapshot[: len(snapshot) // 2]).status != 200
        assert site.live_tree() == before
    elif site.chance(0.5):
        assert admin_command(site, "POST", "restore", snapshot).status == 200
        assert site.live_tree() == tree
    else:
        site.attach_killer(server, site.random.choice(FILE_CALLS))
        with contextlib.suppress(OSError):
            admin_command(site, "POST", "restore", snapshot)
        server.process.kill()
        server.wait_exit()
        site.start()
        assert site.live_tree() in (before, tree)


# -- procedures on stopped servers: each returns its commands, and the tree that they lead to --


def empty(servers):
    return [("recover", server.config, "--empty", "--yes") for server in servers]


def recovery_of(site, server, *options):
    command = ("ensemble", "recover") if site.ensemble else ("recover",)
    voters = ("--voters", server.sid) if site.removed else ()
    return *command, server.config, *voters, *options, "--yes"


def from_backup(site, first, _):
    backup = site.random.choice([backup for backup in site.backups() if site.tree(*backup.options)])
    moment = site.random.choice([None, *site.moments])
    target = look_up(site, backup, moment) if moment and site.has(backup, moment) else ()
    commands = [*empty(site.servers), ("restore", backup.options[-1], first.config, *target)]
    if site.ensemble:
        commands.append(recovery_of(site, first))
    return commands, site.tree(*backup.options, *target)


def from_own_files(site, first, others):
    """Continues from one server's data, or from a copy in its quarantine."""
    copy = site.random.choice([(), *(("--quarantine", name) for name in site.copies(first))])
    if not (tree := site.tree("--from", first.config, *copy)):
        return from_backup(site, first, others)
    return [*empty(others), recovery_of(site, first, *copy)], tree


def recover(site):
    """After an interruption the operator begins again, and need not choose the same procedure."""
    site.stop()
    site.not_backed_up = None
    if len(site.servers) > 1 and site.chance(0.4):
        survivor, *site.removed = site.random.sample(site.servers, len(site.servers))
        site.servers = [survivor]
    for attempt in range(INTERRUPTIONS_MAX + 1):
        first, *others = site.random.sample(site.servers, len(site.servers))
        commands, tree = site.random.choice([from_backup, from_own_files])(site, first, others)
        doomed = attempt < INTERRUPTIONS_MAX and site.chance(0.7) and site.random.choice(commands)
        try:
            for command in commands:
                print(" ", *command)
                site.run(*command, kill_at=command == doomed and site.random.choice(FILE_CALLS))
            break
        except Interrupted:
            print("  killed")
            site.assert_nothing_lost()
    site.start()
    assert site.live_tree() == tree


def draw_steps(site):
    """Each step is drawn when its turn comes, because a recovery may shrink the ensemble."""
    yield back_up
    for _ in range(ROUNDS):
        yield write
        accidents = [delete_subtree, write_under_a_slow_clock, restart]
        procedures = [back_up, undo, recover]
        if len(site.servers) > 1:
            accidents.append(lose_disk)
        if not site.ensemble and site.chance(0.5):
            yield download_snapshot
        if site.downloads:
            procedures.append(upload_snapshot)
        yield from site.random.sample(accidents, site.random.randint(1, 2))
        yield from site.random.choices(procedures, k=site.random.choice([1, 1, 2]))


@pytest.mark.parametrize(
    "number", [pytest.param(n, marks=pytest.mark.extended if n < 12 else pytest.mark.release) for n in range(200)]
)
def test_sequence(sandbox, number):
    site = Site(sandbox, f"{SEED} {number}")
    for step in draw_steps(site):
        print(step.__name__)
        step(site)
        site.assert_nothing_lost()
