"""Counts the bytes that a server at rest has allocated, without the free space that its allocators keep.

Neither allocator reports that, so this module reads their structures through /proc: those of mimalloc 3.7 for the Rust code, and
those of glibc for RocksDB and AWS-LC. `test_soak.py` checks the counts against known allocations.
"""

import contextlib
import functools
import os
import re
import struct
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from harness.types import required
from harness.waiting import eventually

# mimalloc's page map has two levels, and the address of a page header for each slice of 64 KiB.
SLICE_BITS, SUBMAP_BITS = 16, 13
# The offsets of the page map's address in `mi_process_t`, and of the first level in `mi_page_map_t`.
PAGE_MAP_OFFSET, SUBMAPS_OFFSET = 64, 88
# Of `mi_page_t`: the size of a block, the blocks in use, and the blocks that fit.
PAGE = struct.Struct("32xQH16xH")
# A chunk of glibc has its size in its second word. The lowest bit says that the previous chunk is in use.
CHUNK = struct.Struct("8xQ")
PREVIOUS_IN_USE, FLAGS = 1, 7

# Returns the server's memory at an address, in this length.
type ReadMemory = Callable[[int, int], bytes]


class Inconsistent(Exception):
    """The server has changed a structure while it was read."""


class Heaps(NamedTuple):
    allocated_bytes: int  # without the blocks that glibc maps separately, which have 128 KiB or more
    largest_block: int  # of mimalloc


def of(pid: int) -> Heaps:
    def attempt() -> Heaps | None:
        with contextlib.suppress(Inconsistent), open(f"/proc/{pid}/mem", "rb", buffering=0) as file:
            read = lambda address, size: os.pread(file.fileno(), size, address)
            pages = mimalloc_pages(pid, read)
            allocated = sum(used * size for used, size in pages) + glibc_bytes(pid, read)
            return Heaps(allocated, max(size for _, size in pages))

    return eventually("heaps with the known layout", attempt, interval=0.2)


def mimalloc_pages(pid: int, read: ReadMemory) -> list[tuple[int, int]]:
    """The number of blocks in use and their size, for each page that has any."""
    words = lambda address, count=1: struct.unpack(f"{count}Q", read(address, 8 * count))
    program = os.readlink(f"/proc/{pid}/exe")
    (page_map,) = words(mappings(pid, program)[0][0] + symbol(program, "_mi_process") + PAGE_MAP_OFFSET)

    shift = SLICE_BITS + SUBMAP_BITS
    indexes = {index for start, end in mappings(pid, "") for index in range(start >> shift, (end >> shift) + 1)}
    submaps = {words(page_map + SUBMAPS_OFFSET + 8 * index)[0] for index in indexes} - {0}
    headers = {header for submap in submaps for header in words(submap, 1 << SUBMAP_BITS)} - {0}

    pages = [PAGE.unpack(read(header, PAGE.size)) for header in headers]
    if not pages or any(used > fitting or size % 8 for size, used, fitting in pages):
        raise Inconsistent
    return [(used, size) for size, used, _ in pages if used]


def glibc_bytes(pid: int, read: ReadMemory) -> int:
    """The server has only the main arena. Its last chunk is free, and ends where the heap does."""
    parts = mappings(pid, "[heap]")
    heap = read(parts[0][0], parts[-1][1] - parts[0][0])

    total = offset = previous = 0
    while offset + CHUNK.size <= len(heap):
        (word,) = CHUNK.unpack_from(heap, offset)
        total += previous if word & PREVIOUS_IN_USE else 0
        if not (previous := word & ~FLAGS):
            break
        offset += previous
    if offset != len(heap):
        raise Inconsistent
    return total


def mappings(pid: int, name: str) -> list[tuple[int, int]]:
    """The start and the end of each mapping with this name. Anonymous memory has an empty name."""
    found = re.findall(r"^(\w+)-(\w+) \S+ \S+ \S+ \S+ *(.*)$", Path(f"/proc/{pid}/maps").read_text(), re.M)
    return [(int(start, 16), int(end, 16)) for start, end, path in found if path == name]


@functools.cache
def symbol(program: str, name: str) -> int:
    """The symbol's offset from the start of the program."""
    return int(
        required(re.search(rf"^(\w+) \w {name}$", subprocess.check_output(["nm", program], text=True), re.M))[1], 16
    )
