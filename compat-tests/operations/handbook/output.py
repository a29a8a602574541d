"""Records what the pages' commands print, and compares that with the blocks marked `text output`.

A page shows the output of one real run, so its tables are aligned, and an id is the same in every step. The comparison
masks what differs between runs, on both sides. `compat-tests/run --renew-output` rewrites the blocks instead.
"""

import difflib
import re
import shlex
import textwrap
from collections.abc import Iterable, Mapping
from pathlib import Path

import pytest

from harness.project import lock
from harness.sandbox import Sandbox
from harness.types import required
from operations.handbook.pages import OUTPUT_BLOCK, Block

# Lines that tell of the test's machine or its timing, and not of the commands. They never reach a page.
NOISE = [
    r"progress: .*",
    # `config check` lists the flag that walk.sh sets.
    r"  -Dzookeeper\.election\.failureTimeoutMs: .*",
    # A capture can begin or end between a request and its response.
    r"(responses|events) +\d+ not compared: .*",
    r"warning  .*help alarms (disk_low|memory_low|slow_disk)`\)",
    r"warning  .*: the disk is slow: .*",
    # These alarms can outlast their cause by a moment.
    r"warning  .*help alarms (no_spare_voter|synchronising)`\)",
    # `events` and `session`: what a starved machine adds to the one pause that a scenario stages, that of server 2.
    r"\S+  (pause +server [^2]|disk_stall|warning|resolved) .*",
    r"\S+  server \d (was paused|had a stalled disk) for .*",
    # `top` can sample the reads with which the tools find the members.
    r" *[\d.]+ +[\d.]+  /zookeeper/config",
]

# A server saves its clients' addresses a moment after their writes. A reader takes that long, and so a script must wait.
HISTORY = re.compile(r"^ferrokeeper history .*", re.M)
HISTORY_WITH_ADDRESSES = r"while \g<0> 2>&1 | grep ' zxid ' | grep -v ' by ' > /dev/null; do sleep 0.1; done; \g<0>"
# A login is an entry of its own, and can be saved later than the address.
LOGIN = re.compile(r"digest:\w+")
HISTORY_WITH_LOGIN = r"until \g<0> 2>&1 | grep {} > /dev/null; do sleep 0.1; done\n\g<0>"


def sorted_members(found: re.Match[str]) -> str:
    return found[1] + ", ".join(sorted(re.sub(r"server \d", "server ID", found[2]).split(", ")))


# What differs between runs, and what the comparison sees in its place. The masks apply in this order.
MASKS = [
    (r" +", " "),
    (r"^ ", ""),
    (r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d([.,]\d+)?(Z|[+-]\d{4})?", "TIME"),
    (r"@\[\d+\.\d+\]", "@[TIME]"),
    # A log message names its line in the source.
    (r"@\d+\] - ", "@LINE] - "),
    # Session ids, and the zxids of an ensemble. Those of a standalone server are short, and the same in every run.
    (r"\b0x([0-9a-f]{9,}|0)\b", "ID"),
    (r"(?<=\d):[3-6]\d{4}\b", ":PORT"),
    (r"(?<![\d.])\d+\.\d+\.\d+(-[^\s,:]+)?(?!\.?\d)", "VERSION"),
    (r"\b\d+(\.\d+)? (B|[KMGT]iB)\b", "SIZE"),
    (r"\b\d+(\.\d+)? ?(ms|s)\b", "DURATION"),
    # `ensemble`: any member may lead, and the columns after STATE are measurements.
    (r"^(\d \S+) (leader|follower) serving .*", r"\1 ROLE serving"),
    (r"^(\d \S+ observer serving) .*", r"\1"),
    (r"^(\d \S+ - looking) .*", r"\1"),
    # A migration takes the leader last, so the order of the members differs too.
    (r"^(VERSION .*?: |MAY STOP )(.*)", sorted_members),
    (r"^(note )(server [^:]*)(?=: a restart cannot be checked)", sorted_members),
    # `ensemble recover --join`: once the second member has started, the recovered one may have led already.
    (r"^(server 3 \(this one\): .*\nserver 1:) recovered, with", r"\1"),
    # A member that waits for its quorum has applied only what it knows to be committed.
    (r"\d+ znodes(?= up to zxid ID, last written)", "N znodes"),
    # `trial`, `backup` and `restore`: how much an application has written meanwhile.
    (r"^(server \S+ VERSION,) (leader|follower)", r"\1 ROLE"),
    (r"^(client \S+|digests|responses|load connections:|fit|orders written:) [1-9]\d*", r"\1 N"),
    (r"\d+ znodes(?=, and a log of .* zxid ID)", "N znodes"),
    (r"\d+ transactions?(?= up to zxid ID)", "N transactions"),
    (r"restore (zxid ID|any zxid from ID to ID)", "restore ZXIDS"),
    # Whether a new backup spans more than a millisecond.
    (r", or any time from TIME to TIME", ""),
    (r"^(you can restore any time from TIME to TIME|this backup covers no span of time yet: .*)", "TIMES"),
    # The backup job: a prefix, and the time of the last success.
    (r"\d{8}T\d{6}Z-[0-9a-f]{8}", "PREFIX"),
    (r"(?<=_timestamp_seconds )[1-9]\S*", "TIME"),
    # `lock`: the age, and the member that the client has chosen.
    (r"^holds (\w+ ){1,2}ID \d", "holds DURATION ID MEMBER"),
    (r"^waits (\w+ ){1,2}ID", "waits DURATION ID"),
    # `top`: the rates, and the requests in flight.
    (r"^Requests/s: [\d.]+", "Requests/s: RATE"),
    (r"^[\d.]+ (\S+:PORT \d ID) \d+", r"RATE \1 N"),
    (r"^[\d.]+ (\d+(\.\d+){3} )", r"RATE \1"),
    (r"^[\d.]+ (0 /)", r"RATE \1"),
    # `events`: a stall of the whole machine pauses every member.
    (r"^(TIME pause server 2 .*\n)\1+", r"\1"),
    (r"^Longest pause: server \d", "Longest pause: server ID"),
    # `session`: the leader and the client's member record an expiry in either order.
    (r"^(TIME at server .*)\n(TIME the session expired)", r"\2\n\1"),
    # A repeated `drain` counts only the clients that are left.
    (r"is drained: \d+ (client was|clients were)", "is drained: N clients were"),
    # `dev`: any member may lead.
    (r"^leader \d killed; \d leads", "leader ID killed; ID leads"),
    (r"ferrokeeper-dev-\w+", "ferrokeeper-dev-RANDOM"),
    # Generated secrets, and the prefix of a Kazoo contender.
    (r"(superDigest=super:)\S{28}", r"\1RANDOM"),
    (r"(also accepts )[0-9a-f]{8}\b", r"\1RANDOM"),
    (r"\b[0-9a-f]{32}(?![0-9a-f])", "RANDOM"),
]


def as_in_a_terminal(printed: str, directory: Path) -> str:
    """What a reader would see who runs the commands in a home directory, on an idle machine."""
    text = re.sub(rf"{re.escape(str(directory))}(/tmpfs)?", "/home/alice", printed)
    text = text.replace("Type yes to go on: ", "Type yes to go on: yes\n")
    text = re.sub(r"^SLOW(  .*?) Writes at .*", r"HEALTHY\1", text, flags=re.M)
    lines = [line.rstrip() for line in text.strip("\n").splitlines()]
    return "".join(f"{line}\n" for line in lines if not any(re.fullmatch(noise, line) for noise in NOISE))


def masked(text: str) -> list[str]:
    for pattern, replacement in MASKS:
        text = re.sub(pattern, replacement, text, flags=re.M)
    return text.splitlines()


def rewrite(page: Path, texts: Mapping[int, str]) -> None:
    """Replaces the output blocks that have these numbers. Other tests read and rewrite the page meanwhile."""
    with lock("pages"):
        markdown = page.read_text()
        for number, found in reversed(list(enumerate(OUTPUT_BLOCK.finditer(markdown)))):
            if number in texts:
                text = textwrap.indent(texts[number], found["indent"])
                markdown = markdown[: found.start("text")] + text + markdown[found.end("text") :]
        draft = page.with_suffix(".renewed")
        draft.write_text(markdown)
        draft.replace(page)


class Recorder:
    """Builds a test's script from the blocks of the pages, and afterwards compares what the script has printed."""

    def __init__(self, sandbox: Sandbox, renews: bool) -> None:
        self.sandbox, self.renews = sandbox, renews
        self.directory = sandbox.directory("output")
        self.records: list[tuple[Path, Block, Path]] = []  # the page, the block, and the file with its output

    def script(self, page: Path, block: Block, copies: Iterable[Path] = ()) -> str:
        """The block's commands. If the page shows their output, that goes to a file too.

        `copies` are other pages with the same output blocks. The last word `fails` on the fence inverts the status.
        """
        code = block.code
        if block.info[-1] == "fails":
            code = f"if\n{code}then false; fi\n"
        if not block.output:
            return code

        if login := LOGIN.search(block.output.text):
            code = HISTORY.sub(HISTORY_WITH_LOGIN.format(login[0]), code)
        code = HISTORY.sub(HISTORY_WITH_ADDRESSES, code)
        file = self.directory / f"{page.stem}-{block.line}.log"
        self.records += [(each, block, file) for each in (page, *copies)]
        return f"{{\n{code}}} > {shlex.quote(str(file))} 2>&1\ncat {shlex.quote(str(file))}\n"

    def compare(self) -> None:
        __tracebackhide__ = True
        texts, differences = {}, []
        for page, block, file in self.records:
            text = as_in_a_terminal(file.read_text(), self.sandbox.path)
            assert text, f"{page.name}:{block.line}: the commands print nothing"
            shown = required(block.output)
            texts.setdefault(page, {})[shown.number] = text
            sides = masked(shown.text), masked(text)
            differences += difflib.unified_diff(*sides, f"{page.name}:{block.line}", "the program", lineterm="")

        if differences and self.renews:
            # All blocks, so that the ids and times of one step fit those of the next.
            for page, of_page in texts.items():
                rewrite(page, of_page)
        elif differences:
            advice = "If the program is right, run `compat-tests/run --renew-output`."
            pytest.fail("\n".join(["A page shows other output than the program prints:", *differences, advice]))
