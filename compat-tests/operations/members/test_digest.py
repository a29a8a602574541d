"""`ferrokeeper digest`."""

import base64
import hashlib
import json
import os
import pty
import subprocess

from harness.project import FERROKEEPER
from harness.server import SUPER_DIGEST


def test_password_comes_from_stdin(sandbox):
    def digest(*arguments, password):
        return sandbox.run([FERROKEEPER, "digest", *arguments], input=password, check=False)

    for password in ("test", "test\n", "test\r\nmore\n"):
        assert digest(password=password).stdout == f"{SUPER_DIGEST}\n"
    expected = base64.b64encode(hashlib.sha256(b"bob:a: b").digest()).decode()
    done = digest("bob", "--algorithm", "SHA-256", "--output", "json", password="a: b\n")
    assert json.loads(done.stdout) == {"digest": f"bob:{expected}"}
    assert digest(password="").returncode == 1
    done = digest("super:hush", password="")
    assert done.returncode == 2 and "hush" not in done.stderr


def test_prompt_hides_the_password(sandbox):
    keyboard, terminal = pty.openpty()
    sandbox.on_close(os.close, keyboard)
    sandbox.on_close(os.close, terminal)
    process = sandbox.spawn([FERROKEEPER, "digest"], stdin=terminal, stderr=terminal, stdout=subprocess.PIPE)
    shown = b""
    for question in (b"Password: ", b"Again: "):
        while question not in shown:
            shown += os.read(keyboard, 100)
        os.write(keyboard, b"test\n")
    assert process.communicate()[0].decode() == f"{SUPER_DIGEST}\n"
    assert b"test" not in shown
