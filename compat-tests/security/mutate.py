"""Mutates valid input for fuzzing. All randomness comes from the generator that the caller passes.

Frames are dropped, repeated and swapped; integers are replaced by boundary values; bytes are flipped, removed and
inserted.
"""

import random
import struct
from collections.abc import Sequence

NUMBERS = [
    0,
    1,
    -1,
    -2,
    7,
    127,
    128,
    255,
    256,
    1024,
    0xFFFFF,
    0x100000,
    0x7FFFFFFF,
    -0x80000000,
    -0x7FFFFFFF,
    0x61616161,
]
LONGS = [0, 1, -1, 2**63 - 1, -(2**63), 1 << 32, -(1 << 55), -(1 << 56), 1 << 40]
CHUNK_MAX = 24


def frame_bytes(rng: random.Random, frame: bytes) -> bytes:
    """Applies one to three mutations to the bytes of a frame."""
    data = bytearray(frame)
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(len(data) + 1)
        match rng.randrange(8):
            case 0 if data:
                data[at % len(data)] ^= 1 << rng.randrange(8)
            case 1 if data:
                data[at % len(data)] = rng.randrange(256)
            case 2 | 3 if len(data) >= 4:
                # Fields are not padded, so an integer may be unaligned.
                at = rng.choice([at, at // 4 * 4]) % (len(data) - 3)
                data[at : at + 4] = struct.pack(">i", rng.choice(NUMBERS))
            case 4 if len(data) >= 8:
                at %= len(data) - 7
                data[at : at + 8] = struct.pack(">q", rng.choice(LONGS))
            case 5:
                data[at:at] = rng.randbytes(rng.randrange(CHUNK_MAX))
            case 6:
                del data[at : at + rng.randrange(CHUNK_MAX)]
            case _:
                piece = bytes(data[at : at + rng.randrange(CHUNK_MAX)])
                data[at:at] = piece * rng.choice([1, 2, 50])
    return bytes(data)


def frames(rng: random.Random, stream: Sequence[bytes], others: Sequence[Sequence[bytes]]) -> list[bytes]:
    """Corrupts or reorders some frames of the stream, or splices in frames of one of the `others`."""
    stream = list(stream)
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(len(stream)) if stream else 0
        match rng.randrange(8):
            case 0 if stream:
                del stream[at]
            case 1 if stream:
                stream[at:at] = [stream[at]] * rng.choice([1, 2, 30])
            case 2 if stream:
                to = rng.randrange(len(stream))
                stream[at], stream[to] = stream[to], stream[at]
            case 3:
                other = rng.choice(others)
                stream[at:at] = other[rng.randrange(len(other)) :]
            case _ if stream:
                stream[at] = frame_bytes(rng, stream[at])
    return stream


def lengths(rng: random.Random, stream: Sequence[bytes]) -> bytes:
    """Joins the frames with their length prefixes, one of which may be wrong."""
    wrong = rng.randrange(len(stream)) if stream and rng.random() < 0.15 else -1
    out = bytearray()
    for at, frame in enumerate(stream):
        length = len(frame)
        if at == wrong:
            length = rng.choice([*NUMBERS, length - 1, length + 1, length + 100_000])
        out += struct.pack(">i", length) + frame
    return bytes(out)


def text(rng: random.Random, valid: bytes, words: Sequence[bytes]) -> bytes:
    """Like frame_bytes(), and also inserts some of the `words`."""
    data = bytearray(frame_bytes(rng, valid) if rng.random() < 0.5 else valid)
    for _ in range(rng.randrange(4)):
        at = rng.randrange(len(data) + 1)
        data[at:at] = rng.choice(words)
    return bytes(data)
