"""Finds the handbook's procedures, and the scenarios that follow them."""

import re
from collections import defaultdict
from pathlib import Path

from operations.handbook.pages import PAGES, Block, blocks

SCENARIOS = sorted(Path(__file__).parent.glob("scenarios/*.sh"))


def procedures(kind: str = "procedure") -> dict[str, list[tuple[Path, Block]]]:
    """The page and the block of each step, by the name that a scenario passes to `follow` or `record`."""
    found = defaultdict(list)
    for page in PAGES:
        for block in blocks(page):
            if block.info[:2] == ["sh", kind]:
                found[" ".join([page.stem, block.section, *block.info[2:]])].append((page, block))
    return found


def recorded_in(scenario: Path) -> list[str]:
    """The names of the procedures whose output the scenario compares with the page."""
    return re.findall(r"^record (.*)", scenario.read_text(), re.M)
