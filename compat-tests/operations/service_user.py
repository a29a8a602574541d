"""The unprivileged user who owns the data and runs the server, while the tools run as root."""

import subprocess
from pathlib import Path

USER = 65534
AS_USER = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"]


def give(path: Path, user: int = USER) -> None:
    subprocess.run(["chown", "-R", f"{user}:{user}", path], check=True)
