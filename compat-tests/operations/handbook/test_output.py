"""Every output block is compared by a test, and the comparison notices what matters."""

import pytest

from operations.handbook.output import Recorder, masked
from operations.handbook.pages import HANDBOOK, PAGES, README, blocks, first_commands
from operations.handbook.procedures import SCENARIOS, procedures, recorded_in

pytestmark = pytest.mark.standard

PAGE = """# Page

1. Run:

   ```sh run
   echo created at 2027-01-02T03:04:05
   ```

   ```text output
   {}
   ```
"""

HEALTH = """HEALTHY  3 of 3 voters serve.
1   zk1:2181  follower  serving    0  212  1.2 ms  68 GiB
VERSION  0.3.0: server 1
session 0x1a29fd430cf0001 zxid 0x4 by 10.0.0.7:41816
4   zk4:2181  observer  serving    0    7  0.9 ms  68 GiB
 5464  10.0.0.9:59936  2  0x2a2e1f369ff0008  0  17  0  bob
0x2a2e1f77424000a  2027-01-04T18:31:08  10.0.0.9:47274 (digest:bob)  1  client_frozen
"""


def test_every_output_block_is_compared_by_one_test():
    steps = procedures()
    compared = [step for scenario in SCENARIOS for name in recorded_in(scenario) for step in steps[name]]
    compared += [(page, block) for page in (README, HANDBOOK / "quick-start.md") for block in first_commands(page)]
    for page in PAGES:
        for block in blocks(page):
            is_always_run = block.info[:2] in (["sh", "run"], ["sh", "walk"])
            if block.output and not is_always_run:
                assert compared.count((page, block)) == 1, f"{page.name}:{block.line}"


@pytest.mark.parametrize(
    ("old", "new", "matters"),
    [
        ("follower", "leader  ", False),
        ("212  1.2 ms", "  3       -", False),
        ("0.3.0", "0.4.0", False),
        ("0x1a29fd430cf0001", "0x2b0000000000007", False),
        (":41816", ":50312", False),
        ("5464", " 0.5", False),
        ("HEALTHY", "DEGRADED", True),
        ("3 of 3", "2 of 3", True),
        ("serving", "lagging", True),
        ("0.3.0", "Java 3.8.0", True),
        (": server 1", ": server 1, server 2", True),
        ("0x4", "0x5", True),
        ("10.0.0.7", "10.0.0.8", True),
        (":2181", ":2182", True),
        ("observer", "follower", True),
        ("  17  ", "  18  ", True),
        ("client_frozen", "client_gone", True),
    ],
)
def test_masks_hide_only_what_differs_between_runs(old, new, matters):
    assert old in HEALTH
    assert (masked(HEALTH.replace(old, new)) != masked(HEALTH)) == matters


def test_stale_page_fails_until_it_is_renewed(sandbox):
    page = sandbox.path / "page.md"

    def run(renews):
        recorder = Recorder(sandbox, renews)
        [block] = blocks(page)
        sandbox.run(["bash", "-ec", recorder.script(page, block)])
        recorder.compare()

    page.write_text(PAGE.format("made at 2026-11-21T15:04:05"))
    with pytest.raises(pytest.fail.Exception, match="-made at TIME\n.created at TIME"):
        run(renews=False)
    run(renews=True)
    assert page.read_text() == PAGE.format("created at 2027-01-02T03:04:05")

    # A page that differs only in what is masked passes, and stays as it is.
    page.write_text(current := PAGE.format("created at 2026-11-21T15:04:05"))
    run(renews=False)
    run(renews=True)
    assert page.read_text() == current
