"""Parametrizes a test with mixes of server implementations.

A mix is written as "KIND,KIND,... observer=KIND new=KIND". The first participant leads at first, and the list repeats
if the test needs more participants. `new` is the kind of the servers that join or replace others. `observer` and `new`
default to the first participant's kind.

The environment variable MIX replaces the mixes of every test:

    MIX="java,ferrokeeper,ferrokeeper observer=java-3.8" compat-tests/run ensemble -k test_observer_recovery
"""

import itertools
import os
from collections.abc import Sequence
from typing import NamedTuple, Self

import pytest


class Mix(NamedTuple):
    servers: list[str]
    observer: str
    new: str

    @classmethod
    def parse(cls, text: str) -> Self:
        first, *options = text.split()
        servers = first.split(",")
        return cls(servers, **{"observer": servers[0], "new": servers[0]} | dict(each.split("=") for each in options))

    def participants(self, at_least: int) -> list[str]:
        return list(itertools.islice(itertools.cycle(self.servers), max(at_least, len(self.servers))))

    def needs(self) -> list[str]:
        kinds = {*self.servers, self.observer, self.new}
        return ["java"] * (kinds != {"ferrokeeper"}) + ["debian_server"] * ("debian" in kinds)


def mixes(**tiers: Sequence[str]) -> pytest.MarkDecorator:
    """Runs the test once for each mix, in the tier that lists the mix: `mixes(extended=[...], release=[...])`."""
    if override := os.environ.get("MIX"):
        tiers = {"extended": [override]}
    parameters = []
    for tier, texts in tiers.items():
        for text in texts:
            mix = Mix.parse(text)
            marks = [getattr(pytest.mark, name) for name in (tier, *mix.needs())]
            # Only characters that -k accepts.
            parameters.append(pytest.param(mix, marks=marks, id=text.translate(str.maketrans(", =", "+-:"))))
    return pytest.mark.parametrize("mix", parameters)
