"""Parses the Markdown of the README and the handbook."""

import re
import textwrap
from pathlib import Path
from typing import NamedTuple

from harness.project import ROOT

HANDBOOK = ROOT / "src/handbook"
README = ROOT / "README.md"
PAGES = [README, *sorted(set(HANDBOOK.glob("*.md")) - {HANDBOOK / "SUMMARY.md"})]

HEADING_OR_BLOCK = re.compile(r"^#+ (?P<heading>[^\n]*)|^ *```(?P<info>[^\n]*)\n(?P<code>.*?)^ *```", re.M | re.S)
OUTPUT_BLOCK = re.compile(r"^(?P<indent> *)```text output\n(?P<text>.*?)^ *```", re.M | re.S)


class Output(NamedTuple):
    """A block that shows what the block before it prints. See output.py."""

    number: int  # counts the page's output blocks from 0
    text: str


class Block(NamedTuple):
    section: str  # the anchor of the heading above; empty before the first heading
    info: list[str]  # the words after the opening fence
    code: str
    line: int
    output: Output | None = None


def anchor(heading: str) -> str:
    """As GitHub derives it."""
    return re.sub(r"[^\w-]", "", heading.strip().lower().replace(" ", "-"))


def anchors(page: Path) -> list[str]:
    return [anchor(found["heading"]) for found in HEADING_OR_BLOCK.finditer(page.read_text()) if found["heading"]]


def blocks(page: Path) -> list[Block]:
    """The page's code blocks. An output block is not listed, but attached to the block before it."""
    text, section, parsed, outputs = page.read_text(), "", [], 0
    for found in HEADING_OR_BLOCK.finditer(text):
        if found["heading"]:
            section = anchor(found["heading"])
            continue

        line, code = text.count("\n", 0, found.start()) + 1, textwrap.dedent(found["code"])
        if found["info"] == "text output":
            has_commands = parsed and parsed[-1].section == section and not parsed[-1].output
            assert has_commands, f"{page.name}:{line}: this output follows no commands"
            parsed[-1] = parsed[-1]._replace(output=Output(outputs, code))
            outputs += 1
        else:
            parsed.append(Block(section, found["info"].split(), code, line))
    return parsed


def save_programs(page: Path, language: str, directory: Path) -> None:
    """Saves each program of the page under the name in its first line."""
    for block in blocks(page):
        if block.info == [language]:
            (directory / block.code.split()[1]).write_text(block.code)


def first_commands(page: Path) -> list[Block]:
    """The blocks with which a new user first writes, reads and restores a znode."""
    sections = ("write-and-read-a-znode", "delete-it-and-get-it-back")
    return [block for block in blocks(page) if block.section in sections]
