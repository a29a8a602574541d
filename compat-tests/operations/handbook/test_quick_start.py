"""Extracts the clients from the README's quick start, and runs them against a server without a configuration file.

`operations/test_dev.py` runs the commands of "Kill the leader".
"""

import re
import sys

import pytest

from ensemble.java_client import curator_classpath
from harness import java
from harness.needs import UNSHARE
from harness.project import FERROKEEPER
from operations.handbook.pages import HANDBOOK, PAGES, README, blocks, first_commands

WITH_SERVER = """
ip link set lo up
target/release/ferrokeeper server > server.log 2>&1 &
until target/release/ferrokeeper status > status.log 2>&1; do kill -0 $!; sleep 0.05; done
"$@"
"""

JAVA_PROGRAM = """
import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.locks.*;
import org.apache.curator.retry.*;

class Example {
    public static void main(String[] arguments) throws Exception { %s }
}
"""


def code(section, language):
    found = [block.code for block in blocks(README) if (block.section, block.info) == (section, [language])]
    assert found
    return "".join(found)


def output(sandbox, *command):
    """Runs the command as if in a clone after the build, in a network namespace where the server has port 2181."""
    release = sandbox.path / "target/release"
    release.mkdir(parents=True)
    (release / "ferrokeeper").symlink_to(FERROKEEPER)
    return sandbox.run([*UNSHARE, "bash", "-euc", WITH_SERVER, "bash", *command]).stdout


@pytest.mark.standard
def test_site_begins_with_the_quick_start_of_the_readme():
    def quick_start(page):
        return re.search(r"^## Quick start\n.*?^## ", page.read_text(), re.M | re.S)[0]

    first_page = HANDBOOK / re.search(r"\]\((.*)\)", (HANDBOOK / "SUMMARY.md").read_text())[1]
    assert quick_start(first_page) == quick_start(README).replace("](src/handbook/", "](")


@pytest.mark.output
@pytest.mark.namespaces
def test_znode_is_written_deleted_and_comes_back(sandbox, recorder):
    copies = [HANDBOOK / "quick-start.md"]
    script = "".join(recorder.script(README, block, copies) for block in first_commands(README))
    printed = output(sandbox, "bash", "-euc", script)
    assert re.findall(r"zxid 0x2 (\w+) /hello", printed) == ["create"]
    assert re.search(r"delete /hello.*world\s*$", printed, re.S)
    recorder.compare()


@pytest.mark.standard
def test_commands_have_no_comments():
    """An interactive zsh, the default shell of macOS, takes a comment for arguments."""
    scripts = [(page.name, block) for page in PAGES for block in blocks(page) if block.info[:1] == ["sh"]]
    assert scripts
    assert [f"{name}:{block.line}" for name, block in scripts if re.search(r"(^|\s)#\s", block.code)] == []


@pytest.mark.namespaces
def test_kazoo_takes_the_lock(sandbox):
    printed = output(sandbox, sys.executable, "-c", code("take-a-lock-with-kazoo-or-curator", "python"))
    assert re.fullmatch(r"locked: \['\w+__lock__\d+'\]\n", printed)


@pytest.mark.namespaces
@pytest.mark.java
def test_curator_takes_the_lock(sandbox):
    (sandbox.path / "Example.java").write_text(JAVA_PROGRAM % code("take-a-lock-with-kazoo-or-curator", "java"))
    logging = java.logging_flag(sandbox.path, "WARN", "System.err")
    printed = output(sandbox, "java", *java.TEST_JVM, logging, "-cp", curator_classpath(), "Example.java")
    assert re.fullmatch(r"locked: \[[\w-]+-lock-\d+\]\n", printed)
