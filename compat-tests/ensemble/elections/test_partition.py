"""A partition by the relays of the harness stops votes too."""

from harness.relay import MemberRelays
from harness.waiting import eventually


def test_member_that_is_cut_off_takes_no_part_in_the_election(sandbox, start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, start=False)
    one, two, isolated = ensemble
    relays = MemberRelays(sandbox, ensemble, isolated)
    isolated.set_disk_faults()  # A second preloaded library must not displace the redirection.
    relays.cut()
    # These two are a majority, and would elect the highest id if a vote arrived.
    isolated.spawn()
    one.spawn()
    ballots = [relays.routes[isolated, one.election_port], relays.routes[one, isolated.election_port]]
    eventually("both members to dial an election port", lambda: all(relay.links for relay in ballots))

    two.spawn()
    ensemble.wait_serving(one, two)
    assert isolated.mode() is None
    quorum_ports = {member.quorum_port for member in ensemble}
    dialled = {relay.target_port for relay in relays.routes.values() if relay.links}
    assert not dialled & quorum_ports, "a member tried to follow across the partition"

    relays.heal()
    ensemble.wait_serving()
    assert isolated.mode() == "follower"
