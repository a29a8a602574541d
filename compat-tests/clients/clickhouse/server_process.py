"""Runs ClickHouse's server with this program's arguments. The library of chdb 3.7 contains the server; later ones do not."""

import ctypes
import importlib.util
import os
import sys
from pathlib import Path

# int mainEntryClickHouseServer(int, char **)
MAIN = "_Z25mainEntryClickHouseServeriPPc"


def main(*arguments: str) -> None:
    package = importlib.util.find_spec("chdb")
    assert package and package.origin, "chdb is not on the PYTHONPATH"
    library = ctypes.CDLL(Path(package.origin).with_name("_chdb.abi3.so"))
    argv = (ctypes.c_char_p * (len(arguments) + 1))(*map(os.fsencode, arguments))
    sys.exit(library[MAIN](len(arguments), argv))


if __name__ == "__main__":
    main("clickhouse-server", *sys.argv[1:])
