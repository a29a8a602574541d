"""A server with little memory on a host with many cores, as in a container without a CPU limit."""

import random

import pytest

from harness import wire
from harness.preload import preload_library
from harness.session import set_body
from operations.memory import MIB, heap_bytes

CLIENTS, WRITES = 128, 4000


@pytest.mark.slow
@pytest.mark.parametrize("limit_mib", [256, 1024])
@pytest.mark.parametrize("cores", [2, 32, 256])
def test_members_stay_within_their_memory(start_ensemble, cores, limit_mib):
    """The values have many sizes, because each thread takes pages from the allocator for each size."""
    settings = {"memory.limit": f"{limit_mib}m", "maxSessionTimeout": 900_000, "syncLimit": 1000}
    members = list(start_ensemble(["ferrokeeper"] * 2, settings=settings, cores=cores))
    clients = [members[number % 2].connect(900_000) for number in range(CLIENTS)]
    for number, client in enumerate(clients):
        client.create(f"/{number}")
    sizes, peak_mib = random.Random(1), 0
    for done in range(WRITES):
        number, value = done % CLIENTS, bytes(int(50_000 * 10 ** sizes.random()))
        assert clients[number].call(wire.SET, set_body(f"/{number}", value, -1))[0] == 0
        peak_mib = max(peak_mib, *(heap_bytes(member) // MIB for member in members))
        assert peak_mib < limit_mib, f"after {done} writes"
    print(f"at most {peak_mib} MiB")
    for member in members:
        assert f"cores: {cores}\n" in member.log()
        assert "the memory is filling up" not in member.log()


@pytest.mark.parametrize(
    ("settings", "threads", "warns"),
    [
        ({}, 2, False),
        ({"clientThreads": 1, "nio.numSelectorThreads": 3}, 1, False),
        ({"clientThreads": 20}, 20, True),
        ({"nio.numSelectorThreads": 5}, 5, True),
    ],
)
def test_settings_override_the_number_of_threads(start_server, settings, threads, warns):
    server = start_server({"memory.limit": "1g"} | settings, "ferrokeeper", cores=256)
    assert server.client_threads() == threads
    assert ("beyond its memory" in server.log()) == warns


def test_memory_outside_the_accounts_raises_the_alarm(start_server):
    server = start_server({"memory.limit": "64m"}, "ferrokeeper", env={"LD_PRELOAD": str(preload_library("leak"))})
    assert "memory_low" not in server.alarms()
    while heap_bytes(server) < 62 * MIB:
        assert server.four_letter("ruok") == "imok"
    assert "the process holds" in server.wait_alarm("memory_low")
    server.connect().create("/still-accepted")
