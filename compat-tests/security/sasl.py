"""Accounts and settings for SASL with DIGEST-MD5, and an ensemble whose members have those accounts."""

from typing import Self

from harness import jaas
from harness.ensemble import Ensemble, Member

MEMBER_PASSWORD, WRONG_PASSWORD, BOB_PASSWORD, SUPER_PASSWORD = "mEmbers", r"wRong\"", "b o b", "aDmin"
CLIENT_ACCOUNTS = jaas.digest(user_bob=BOB_PASSWORD, user_super=SUPER_PASSWORD)
# Java servers and clients refuse DIGEST-MD5 by default since 3.9.6.
NO_FIPS = "-Dzookeeper.fips-mode=false"

# The three stages of a rolling upgrade to quorum authentication.
ENABLED = {"quorum.auth.enableSasl": "true"}
LEARNERS_REQUIRE = ENABLED | {"quorum.auth.learnerRequireSasl": "true"}
REQUIRED = LEARNERS_REQUIRE | {"quorum.auth.serverRequireSasl": "true"}


def quorum_sections(password: str = MEMBER_PASSWORD) -> dict[str, str]:
    return {
        "QuorumServer": jaas.digest(user_member=MEMBER_PASSWORD),
        "QuorumLearner": jaas.digest(username="member", password=password),
    }


class SaslMember(Member):
    """Has a JAAS file of its own, which is written at each start."""

    password = MEMBER_PASSWORD

    def spawn(self) -> Self:
        self.flags = [jaas.flag(self.directory, **quorum_sections(self.password), Server=CLIENT_ACCOUNTS)]
        if self.kind != "ferrokeeper":
            self.flags.append(NO_FIPS)
        return super().spawn()


class SaslEnsemble(Ensemble[SaslMember]):
    member = SaslMember
