"""What all tests share. README.md, one directory up, says how to write a test.

This file refuses an old interpreter, which must therefore be able to parse it.
"""

import sys

OLDEST_PYTHON = (3, 15)

if sys.version_info < OLDEST_PYTHON:
    sys.exit(
        f"this needs Python {OLDEST_PYTHON[0]}.{OLDEST_PYTHON[1]} or newer as `python3` on the PATH, "
        f"but {sys.executable} is {sys.version.split()[0]}"
    )
