"""Host names that have both an IPv4 and an IPv6 address."""

import select
import socket

import pytest

from ensemble.upgrade.previous import previous_release
from harness import trees
from harness.ensemble import Ensemble, Member
from harness.needs import UNSHARE_MOUNTS
from harness.ports import free_port
from harness.project import FERROKEEPER
from harness.server import Server, four_letter
from harness.waiting import PATIENCE

pytestmark = [pytest.mark.mounts, pytest.mark.ipv6]

NAME = "both.test"
IPV4, IPV6 = "127.0.0.1", "::1"


class NamedServer(Server):
    """Sees its own /etc/hosts, in which NAME has `addresses`."""

    addresses = (IPV6, IPV4)

    def command(self):
        lines = [f"{IPV4} localhost {socket.gethostname()}\n", *(f"{each} {NAME}\n" for each in self.addresses)]
        hosts = self.write("hosts", "".join(lines))
        return [*UNSHARE_MOUNTS, "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts, *super().command()]


class NamedMember(NamedServer, Member):
    @property
    def line(self):
        return super().line.replace(IPV4, NAME, 1)


class NamedEnsemble(Ensemble):
    member = NamedMember


def roll(ensemble, **changes):
    """Restarts each member with other attributes. Each mix also loses its leader, so both sorts of members must elect."""
    for member in ensemble:
        member.stop()
        vars(member).update(changes)
        member.spawn()
        ensemble.wait_serving()
        leader = ensemble.leader()
        leader.kill()
        session = ensemble.leader().session()
        session.ensure(f"/{member.sid}-{member.runs}")
        session.close()
        leader.spawn()
        ensemble.wait_serving()
    trees.compare(ensemble)


def test_every_port_listens_on_both_addresses(start_server):
    metrics_port = free_port()
    settings = dict.fromkeys(("clientPortAddress", "admin.serverAddress", "metricsProvider.httpHost"), NAME) | {
        "metricsProvider.className": "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        "metricsProvider.httpPort": metrics_port,
    }
    server = start_server(settings, "ferrokeeper", cls=NamedServer, admin=True, start=False)
    server.spawn().wait_log("serving as a standalone server")
    assert "-Djava.net.preferIPv4Stack=true" in server.log()
    for address in (IPV4, IPV6):
        assert four_letter((address, server.port), "ruok", PATIENCE) == "imok"
        for port, path in ((server.admin_port, "/live"), (metrics_port, "/metrics")):
            assert " 200 OK" in four_letter((address, port), f"GET {path} HTTP/1.0\r\n\r\n", PATIENCE)


@pytest.mark.java
@pytest.mark.parametrize("prefers_ipv6", ["false", pytest.param("true", marks=pytest.mark.release)])
def test_rolling_switch_from_java(start_ensemble, prefers_ipv6):
    flags = [f"-Djava.net.preferIPv6Addresses={prefers_ipv6}"]
    roll(start_ensemble(["java"] * 3, cls=NamedEnsemble, flags=flags), kind="ferrokeeper")


def test_rolling_change_from_members_that_use_only_ipv6(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, cls=NamedEnsemble, start=False)
    for member in ensemble:
        member.addresses = [IPV6]
    roll(ensemble.start(), addresses=[IPV6, IPV4])


@pytest.mark.release
@pytest.mark.timeout(5400)  # may build the previous release
@pytest.mark.xdist_group("upgrade")
def test_upgrade_and_rollback(start_ensemble):
    ensemble = start_ensemble(["ferrokeeper"] * 3, cls=NamedEnsemble, start=False)
    for member in ensemble:
        member.binary = previous_release().binary
    roll(ensemble.start(), binary=FERROKEEPER)
    roll(ensemble, binary=previous_release().binary)


@pytest.mark.parametrize(("flags", "expected"), [([], IPV4), (["-Djava.net.preferIPv6Addresses=true"], IPV6)])
def test_member_dials_the_preferred_family(start_ensemble, flags, expected):
    absent, member = start_ensemble(["ferrokeeper"] * 2, cls=NamedEnsemble, flags=flags, start=False)
    with (
        socket.create_server((IPV4, absent.election_port)) as ipv4,
        socket.create_server((IPV6, absent.election_port), family=socket.AF_INET6) as ipv6,
    ):
        member.spawn()
        dialled, _, _ = select.select([ipv4, ipv6], [], [], PATIENCE)
        assert expected in [listener.getsockname()[0] for listener in dialled]
