"""On a pseudo-terminal: the shell's line editing, events, completion, history and colours; the pager; progress bars."""

import fcntl
import os
import re
import select
import termios
from types import SimpleNamespace

import pytest

from harness.project import FERROKEEPER
from harness.waiting import PATIENCE, eventually

pytestmark = pytest.mark.xdist_group("cli-terminal")


class Terminal:
    """A shell on a terminal of 24 lines and 80 columns. Its home directory is the sandbox."""

    def __init__(self, cli, **env):
        self.unread = ""
        self.master, slave = os.openpty()
        cli.sandbox.on_close(os.close, self.master)
        termios.tcsetwinsize(slave, (24, 80))
        self.process = cli.sandbox.spawn(
            ["env", "-u", "LESS", *cli.command],
            env={"TERM": "xterm", "HOME": cli.sandbox.path, "NO_COLOR": "1", "PAGER": "cat"} | env,
            stdin=slave,
            stdout=slave,
            stderr=slave,
            start_new_session=True,
            preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
        )
        os.close(slave)

    def type(self, text):
        os.write(self.master, text.encode())

    def expect(self, text):
        """Consumes the output up to and including the text, and returns what came before the text."""

        def has_appeared():
            while text not in self.unread and select.select([self.master], [], [], 0)[0]:
                self.unread += os.read(self.master, 65536).decode(errors="replace")
            return text in self.unread

        eventually(lambda: f"{text!r} in {self.unread!r}", has_appeared)
        before, self.unread = self.unread.split(text, 1)
        return before


def test_session_and_history(cli, sandbox):
    terminal = Terminal(cli)
    terminal.expect("type:None path:null")
    terminal.expect("(CONNECTED) 0] ")
    terminal.type("ls /zoo\t\r")
    terminal.expect("[config, quota]")
    terminal.type("getAllC\t/\r")
    terminal.expect("\n3\r")
    terminal.type("addWatch /\r")
    terminal.expect("(CONNECTED) 3]")
    terminal.type("create /seen 1\r")
    terminal.expect("type:NodeCreated path:/seen")
    terminal.type("delete /seen\r")
    terminal.expect("type:NodeDeleted path:/seen")
    terminal.type("addauth digest bob:topsecret\r")
    terminal.type("quit\r")
    # The exit status is that of the last command that sent a request.
    assert terminal.process.wait(PATIENCE) == 0

    history = sandbox.path / ".ferrokeeper_history"
    assert "ls /zookeeper" in history.read_text()
    assert "topsecret" not in history.read_text()
    assert history.stat().st_mode & 0o777 == 0o600

    terminal = Terminal(cli)
    terminal.expect("(CONNECTED) 0] ")
    terminal.type("\x12getAll")  # Ctrl-R
    terminal.expect("getAllChildrenNumber /")
    terminal.type("\r")
    terminal.expect("\n3\r")


def test_watch_events_preserve_the_input_line(cli):
    cli("create", "/watched")
    terminal = Terminal(cli)
    terminal.expect("(CONNECTED) 0] ")
    terminal.type("addWatch /watched\r")
    terminal.expect("(CONNECTED) 1] ")
    terminal.type("ls /zoo")
    terminal.expect("ls /zoo")
    for name in "abc":
        cli("create", f"/watched/{name}")
        terminal.expect(f"type:NodeCreated path:/watched/{name}")
        terminal.expect("(CONNECTED) 1] ls /zoo")
    terminal.type("keeper\r")
    terminal.expect("[config, quota]")
    cli("deleteall", "/watched")


def test_ambiguous_completion_keeps_the_common_prefix(cli):
    cli(input="create /tab-one\ncreate /tab-two\n")
    terminal = Terminal(cli)
    terminal.expect("(CONNECTED) 0] ")
    terminal.type("ls /ta\t")
    terminal.expect("ls /tab-")
    terminal.type("\t\t")
    terminal.expect("tab-one  tab-two")
    terminal.expect("(CONNECTED) 0] ls /tab-")
    terminal.type("o\t\r")
    terminal.expect("/tab-one")
    terminal.expect("[]")
    cli(input="delete /tab-one\ndelete /tab-two\n")


def test_mistyped_command_gets_a_suggestion(cli):
    terminal = Terminal(cli)
    terminal.expect("(CONNECTED) 0] ")
    terminal.type("lss /\r")
    terminal.expect("Command not found: lss. Did you mean ls? `help` lists the commands.")


def test_colours(cli):
    green, red, reset = "\x1b[32m", "\x1b[31m", "\x1b[0m"
    terminal = Terminal(cli, NO_COLOR="")
    terminal.expect(f"{green}[zk: ")
    terminal.type("get /missing\r")
    terminal.expect(f"{red}Node does not exist: /missing{reset}")
    assert not re.search(r"\x1b\[\d+m", Terminal(cli, NO_COLOR="1").expect("(CONNECTED) 0] "))


@pytest.mark.extended
def test_long_lists_are_paged_in_columns(cli, sandbox):
    names = [f"child-{number:04}" for number in range(2000)]
    cli(input="create /long\n" + "".join(f"create /long/{name}\n" for name in names))
    assert cli("--quiet", "ls", "/long") == (f"[{', '.join(names)}]\n", 0), "scripts get zkCli's format"
    terminal = Terminal(cli, PAGER="cat > paged; echo shown")
    terminal.expect("(CONNECTED) 0] ")
    terminal.type("ls /long\r")
    terminal.expect("shown")
    lines = (sandbox.path / "paged").read_text().splitlines()
    assert re.split(" +", lines[0]) == names[:6]
    assert " ".join(lines).split() == names
    assert max(map(len, lines)) <= 80
    cli("deleteall", "/long")


def test_help_is_wrapped_and_paged(sandbox):
    for topic in ("tls", "backup"):
        command = SimpleNamespace(sandbox=sandbox, command=[FERROKEEPER, "help", topic])
        assert Terminal(command, PAGER=f"cat > {topic}").process.wait(PATIENCE) == 0
        lines = (sandbox.path / topic).read_text().splitlines()
        assert 70 < max(len(line) for line in lines if not line.startswith("    ")) <= 80


def test_long_work_shows_its_progress(sandbox):
    command = [FERROKEEPER, "ensemble", "--wait", "1h", "--server", "127.0.0.1:1"]
    terminal = Terminal(SimpleNamespace(sandbox=sandbox, command=command))
    assert "progress: " not in terminal.expect("\x1b[2K"), "the bar is drawn again in place"
    terminal.expect("waiting: ")
