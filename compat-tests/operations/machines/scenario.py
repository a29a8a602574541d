"""scenario.py ENVIRONMENT: a crash of all members, an emptied member, a backup and a restart. Needs namespaces of its own."""

import sys
from collections.abc import Iterable
from pathlib import Path

from harness import trees
from harness.sandbox import Sandbox
from harness.server import SUPER_PASSWORD
from harness.types import Command, StrPath
from harness.waiting import eventually
from operations.machines.environments import ENVIRONMENTS, Environment

LIMITED = "the file system of dataDir or dataLogDir is limited"
WITHOUT_STATE = "loading the tree from version-2"


def main(sandbox: Sandbox, environment: Environment) -> None:
    ensemble = environment.set_up(sandbox)
    written = {}

    def start_write_and_check(step: str) -> None:
        for member in ensemble:
            if not member.running():
                member.spawn()
        ensemble.wait_serving()
        for member in ensemble:
            session = member.session()
            session.sync()
            assert {path: session.get_existing(path)[0] for path in written} == written
            # Checksums use other instructions for long values.
            path = f"/{step}-{member.sid}"
            written[path] = path.encode() * 1000
            session.ensure(path, written[path])
            session.close()
            warnings = [line for line in member.log().splitlines() if LIMITED in line]
            assert [environment.warning in line for line in warnings] == [True] * bool(environment.warning), warnings
        trees.compare(ensemble)

    start_write_and_check("new")
    ensemble.kill()
    start_write_and_check("crashed")

    emptied = ensemble.leader()
    emptied.kill()
    emptied.wipe()
    ensemble.leader()
    start_write_and_check("emptied")

    backup = emptied.data.with_name("backup")
    remote = ["--server", emptied.connect_string, "--auth", f"digest:{SUPER_PASSWORD}"]
    source = remote if environment.has_state else [emptied.config]
    ensemble.wait_equal_zxid()
    eventually("all writes in a backup", lambda: back_up(sandbox, emptied.binary, source, backup, written))

    assert [member.stop() for member in ensemble] == [0, 0, 0]
    start_write_and_check("restarted")
    for member in ensemble:
        assert (WITHOUT_STATE not in member.log()) == environment.has_state, member.log()


def back_up(sandbox: Sandbox, program: StrPath, source: Command, directory: Path, paths: Iterable[str]) -> bool:
    """Returns whether the backup has these znodes. The files show a commit a little later than the server does."""
    sandbox.run([program, "backup", *source, directory])
    dump = sandbox.run([program, "tree", "dump", "/", "--from", directory]).stdout
    return all(path in dump for path in paths)


if __name__ == "__main__":
    with Sandbox("environment") as sandbox:
        try:
            main(sandbox, ENVIRONMENTS[sys.argv[1]])
        finally:
            print(sandbox.log_tails(files=3, lines=8))
