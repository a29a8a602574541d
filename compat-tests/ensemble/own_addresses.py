"""An ensemble in which each member has a loopback address of its own for its quorum port."""

from harness.ensemble import Ensemble, Member


class MemberOnOwnAddress(Member):
    """All members have the same observerMasterPort, so each needs its own address."""

    @property
    def line(self) -> str:
        return super().line.replace("127.0.0.1", f"127.0.0.{self.sid}", 1)


class EnsembleOnOwnAddresses(Ensemble[MemberOnOwnAddress]):
    member = MemberOnOwnAddress
