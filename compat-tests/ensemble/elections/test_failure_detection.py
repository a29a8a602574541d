"""The stock failure timeout. `syncLimit` is longer than any test, so only heartbeats can find a failure."""

from harness.waiting import eventually

OURS = ["ferrokeeper"] * 3
SETTINGS = {"syncLimit": 10_000, "election.failureTimeoutMs": None}


def test_frozen_leader_is_replaced_and_rejoins(start_ensemble):
    ensemble = start_ensemble(OURS, ["ferrokeeper"], settings=SETTINGS, start=False)
    # A starved machine may cause further elections, so nothing here depends on who leads.
    for member in ensemble:
        member.spawn()
    ensemble.wait_serving()
    frozen = ensemble.leader()
    frozen.pause()
    others = [member for member in ensemble if member is not frozen]
    eventually("another leader", lambda: any(member.mode() == "leader" for member in others))
    ensemble.wait_serving(*others)
    frozen.resume()

    def agree():
        modes = sorted(str(member.mode()) for member in ensemble)
        return modes == ["follower", "follower", "leader", "observer"]

    eventually(f"{frozen} to rejoin", agree)
