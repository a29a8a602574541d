"""The client at a terminal, which is a real one: typing, events, completion, history, colours, long lists.

Arguments: the server's port. Environment: FERROKEEPER."""

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import sys
import tempfile
import termios
import time
import unittest

SERVER = f"127.0.0.1:{int(sys.argv.pop(1))}"
CLIENT = [os.environ["FERROKEEPER"], "cli", "-server", SERVER]
GIVE_UP_S = 60


def run(*arguments, given=""):
    done = subprocess.run([*CLIENT, "--quiet", *arguments], input=given, capture_output=True, text=True, timeout=GIVE_UP_S)
    return done.stdout


class Typist:
    """Somebody at a terminal of 80 columns and 24 lines."""

    def __init__(self, home, **environment):
        self.seen = ""
        self.pid, self.terminal = pty.fork()
        if self.pid == 0:
            fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
            kept = {name: value for name, value in os.environ.items() if name not in ("NO_COLOR", "PAGER", "LESS")}
            os.execve(CLIENT[0], CLIENT, {**kept, "TERM": "xterm", "HOME": home, **environment})

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.pid:
            os.kill(self.pid, 9)
            os.waitpid(self.pid, 0)
        os.close(self.terminal)

    def type(self, text):
        os.write(self.terminal, text.encode())

    def wait_for(self, what):
        """What stood before it."""
        deadline = time.monotonic() + GIVE_UP_S
        while what not in self.seen:
            if time.monotonic() > deadline:
                raise AssertionError(f"no {what!r} in {self.seen!r}")
            if select.select([self.terminal], [], [], 1)[0]:
                self.seen += os.read(self.terminal, 65536).decode(errors="replace")
        before, self.seen = self.seen.split(what, 1)
        return before

    def ends(self):
        _, status = os.waitpid(self.pid, 0)
        self.pid = 0
        return os.waitstatus_to_exitcode(status)


class Terminal(unittest.TestCase):
    def setUp(self):
        home = tempfile.TemporaryDirectory()
        self.addCleanup(home.cleanup)
        self.home = home.name

    def typist(self, **environment):
        return Typist(self.home, **{"NO_COLOR": "1", **environment})

    def test_a_session(self):
        with self.typist() as user:
            user.wait_for("type:None path:null")
            user.wait_for("(CONNECTED) 0] ")
            user.type("ls /zoo\t\r")
            user.wait_for("[config, quota]")
            user.type("getAllC\t/\r")
            user.wait_for("\n3\r")
            user.type("addWatch /\r")
            user.wait_for("(CONNECTED) 3]")
            user.type("create /seen 1\r")
            user.wait_for("type:NodeCreated path:/seen")
            user.type("delete /seen\r")
            user.wait_for("type:NodeDeleted path:/seen")
            user.type("addauth digest bob:topsecret\r")
            user.type("quit\r")
            # The last command that was to ask the server decides.
            self.assertEqual(user.ends(), 0)
        history = os.path.join(self.home, ".ferrokeeper_history")
        with open(history) as lines:
            lines = lines.read()
        self.assertIn("ls /zookeeper", lines)
        self.assertNotIn("topsecret", lines)
        self.assertEqual(os.stat(history).st_mode & 0o777, 0o600)
        with self.typist() as user:
            user.wait_for("(CONNECTED) 0] ")
            user.type("\x12getAll")
            user.wait_for("getAllChildrenNumber /")
            user.type("\r")
            user.wait_for("\n3\r")

    def test_typing_survives_events(self):
        run("create", "/watched")
        with self.typist() as user:
            user.wait_for("(CONNECTED) 0] ")
            user.type("addWatch /watched\r")
            user.wait_for("(CONNECTED) 1] ")
            user.type("ls /zoo")
            user.wait_for("ls /zoo")
            for name in "abc":
                run("create", f"/watched/{name}")
                user.wait_for(f"type:NodeCreated path:/watched/{name}")
                user.wait_for("(CONNECTED) 1] ls /zoo")
            user.type("keeper\r")
            user.wait_for("[config, quota]")
        run("deleteall", "/watched")

    def test_completion_takes_nothing_back(self):
        run(given="create /tab-one\ncreate /tab-two\n")
        with self.typist() as user:
            user.wait_for("(CONNECTED) 0] ")
            user.type("ls /ta\t")
            user.wait_for("ls /tab-")
            user.type("\t\t")
            user.wait_for("tab-one  tab-two")
            user.wait_for("(CONNECTED) 0] ls /tab-")
            user.type("o\t\r")
            user.wait_for("/tab-one")
            user.wait_for("[]")
        run(given="delete /tab-one\ndelete /tab-two\n")

    def test_what_is_misspelled(self):
        with self.typist() as user:
            user.wait_for("(CONNECTED) 0] ")
            user.type("lss /\r")
            user.wait_for("Command not found: lss. Did you mean ls? `help` lists the commands.")

    def test_colours(self):
        green = "\x1b[32m[zk: "
        with self.typist(NO_COLOR="") as user:
            user.wait_for(green)
            user.type("get /missing\r")
            user.wait_for("\x1b[31mNode does not exist: /missing\x1b[0m")
        with self.typist() as user:
            before = user.wait_for("(CONNECTED) 0] ")
            self.assertNotRegex(before, r"\x1b\[\d+m")

    def test_long_lists(self):
        names = [f"child-{n:04}" for n in range(2000)]
        run(given="create /long\n" + "".join(f"create /long/{name}\n" for name in names))
        self.assertEqual(run("ls", "/long"), f"[{', '.join(names)}]\n", "what scripts read")
        pages = os.path.join(self.home, "pages")
        with self.typist(PAGER=f"cat > {pages}; echo shown") as user:
            user.wait_for("(CONNECTED) 0] ")
            user.type("ls /long\r")
            user.wait_for("shown")
            with open(pages) as text:
                lines = text.read().splitlines()
            self.assertEqual(re.split(" +", lines[0]), names[:6])
            self.assertEqual(" ".join(lines).split(), names)
            self.assertLessEqual(max(map(len, lines)), 80)
        run("deleteall", "/long")


if __name__ == "__main__":
    program = unittest.main(exit=False)
    result = program.result
    bad = len(result.failures) + len(result.errors)
    print(f"{result.testsRun - bad} passed, {bad} failed")
    sys.exit(bad > 0)
