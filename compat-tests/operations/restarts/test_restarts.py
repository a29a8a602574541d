"""The members' self-check, and the verdict about who may stop."""

import signal
import sys

import pytest

from harness import jaas
from harness.authority import Authority
from harness.needs import UNSHARE
from harness.project import FERROKEEPER, TESTS
from harness.server import SUPER_PASSWORD
from harness.waiting import PATIENCE, eventually
from operations.members.tool import RECONFIG
from operations.restarts.machines import SASL, may_stop, notes, verdict
from operations.restarts.sleeping_faults import FAULTS
from security.servers import SASL_PROVIDER

pytestmark = pytest.mark.extended

OURS = ["ferrokeeper"] * 3
WAIT = ("--wait", f"{PATIENCE}s")


@pytest.mark.namespaces
@pytest.mark.openssl
@pytest.mark.parametrize("fault", FAULTS)
def test_sleeping_fault(sandbox, fault):
    command = [sys.executable, "-m", "operations.restarts.sleeping_faults", fault]
    sandbox.run([*UNSHARE, *command], cwd=TESTS, env={"TMPDIR": sandbox.path})


@pytest.mark.slow
def test_alarm_dashboard_and_command_agree_and_the_member_stays_ready(sandbox):
    ensemble = sandbox.ensemble(OURS, admin=True)
    leader, member = ensemble[3], ensemble[1]
    (member.data / "myid").unlink()
    member.process.send_signal(signal.SIGHUP)
    text = eventually("the alarm", lambda: leader.alarms().get("restart_unsafe"), interval=1)
    assert text.startswith("A restart of server 1 may keep that member out. Server 1 would not start")
    expected = {"health": "degraded", "summary": f"3 of 3 voters serve. {text}"}
    overview = lambda: ensemble[2].http("GET", "/dashboard/api/overview").json()
    eventually("the dashboard's verdict", lambda: overview()["verdict"] == expected, interval=1)
    eventually("the command's verdict", lambda: verdict(sandbox, ensemble)[1]["summary"] == expected["summary"])
    assert member.http("GET", "/ready").status == 200
    assert member.log().count("would not start again") == 1 and str(member.data / "myid") in member.log()

    member.write_myid()
    eventually("the end of the alarm", lambda: "restart_unsafe" not in leader.alarms(), interval=1)


@pytest.mark.openssl
def test_probes_fill_no_log_and_replace_no_connection(sandbox):
    authority = Authority(sandbox)
    settings = SASL | {
        "sslQuorum": "true",
        "ssl.quorum.keyStore.location": authority.issue("member", "IP:127.0.0.1"),
        "ssl.quorum.trustStore.location": authority.certificate,
    }
    ensemble = sandbox.ensemble(OURS, ["ferrokeeper"], settings, flags=[jaas.members_flag(sandbox.path)])

    def is_silent():
        before = [member.log() for member in ensemble]
        assert may_stop(verdict(sandbox, ensemble, *WAIT)[1]) == {1, 2, 3, 4}
        return [member.log() for member in ensemble] == before

    # A new connection for elections or for a learner would log its handshake.
    eventually("a check without a line in any log", is_silent)
    file = sandbox.path / "jaas.conf"
    file.write_text(file.read_text().replace('"pw"', '"other"'))

    def is_silent_about_the_fault():
        before = [member.log() for member in ensemble]
        assert not may_stop(verdict(sandbox, ensemble, "--wait", "0s")[1])
        return [member.log() for member in ensemble] == before

    assert not is_silent_about_the_fault()
    eventually("a failed check that repeats no line", is_silent_about_the_fault)


@pytest.mark.java
def test_java_member_is_unchecked_and_never_probed(sandbox):
    ensemble = sandbox.ensemble(OURS, ["ferrokeeper"])
    ensemble[1].stop()
    ensemble[1].replace("java", keep_data=True)
    ensemble[1].start()
    before = len(ensemble[1].log())
    has_passed, output = verdict(sandbox, ensemble, *WAIT, "--may-stop", 1)
    assert has_passed and output["health"] == "healthy"
    assert [member["restart"] for member in output["members"]] == ["unchecked", "may stop", "may stop", "may stop"]
    assert "protocol version" not in ensemble[1].log()[before:]


@pytest.mark.java
def test_member_with_nobody_to_probe_is_unchecked(sandbox):
    has_passed, output = verdict(sandbox, sandbox.ensemble(["java", "java", "ferrokeeper"]), *WAIT)
    assert has_passed and [member["restart"] for member in output["members"]] == ["unchecked"] * 3


def test_two_voters_are_healthy_and_none_may_stop(sandbox):
    ensemble = sandbox.ensemble(OURS[:2])
    has_passed, output = verdict(sandbox, ensemble, *WAIT)
    assert has_passed and "note server 1, server 2: may not stop" in notes(output)
    for sid in (1, 9):
        assert not verdict(sandbox, ensemble, "--may-stop", sid)[0]


def test_differing_settings_are_only_a_warning(sandbox):
    ensemble = sandbox.ensemble(OURS, start=False)
    ensemble[2].settings["skipACL"] = "yes"
    has_passed, output = verdict(sandbox, ensemble.start(), *WAIT)
    assert has_passed and may_stop(output) == {1, 2, 3}
    assert "warning settings: skipACL differs: false on server 1, 3; true on server 2" in notes(output)


def test_less_protected_members_are_named_and_may_stop(sandbox):
    settings = SASL_PROVIDER | RECONFIG | {"enforce.auth.schemes": "sasl"}
    ensemble = sandbox.ensemble(OURS, settings=settings, start=False)
    for sid in (1, 3):
        ensemble[sid].flags = [jaas.flag(sandbox.path, Server=jaas.digest(user_bob="secret"))]
    ensemble.start()

    on_all_addresses = ensemble[1].line.replace(";127.0.0.1:", ";0.0.0.0:")
    script = f"addauth digest {SUPER_PASSWORD}\nreconfig -add {on_all_addresses}\n"
    sandbox.run([FERROKEEPER, "cli", "-server", ensemble[3].connect_string], input=script)
    eventually("the move of the port", lambda: "binding to port 0.0.0.0" in ensemble[1].log())
    eventually("the rewritten zoo.cfg", lambda: "dynamicConfigFile" in ensemble[3].config.read_text())
    ensemble[3].reload({"enforce.auth.enabled": "true"})

    has_passed, output = verdict(sandbox, ensemble, *WAIT)
    assert has_passed and may_stop(output) == {1, 2, 3}
    assert "warning server 1, server 2: requires no login, unlike server 3." in notes(output)
    assert "warning server 2: has no accounts for SASL logins, unlike server 1, 3." in notes(output)
    assert "warning server 1: has a plaintext port beyond loopback, unlike server 2, 3." in notes(output)


@pytest.mark.slow
@pytest.mark.openssl
def test_rolling_switch_to_tls_and_sasl_is_healthy_throughout(sandbox):
    authority = Authority(sandbox)
    stores = {
        "ssl.quorum.keyStore.location": authority.issue("member", "IP:127.0.0.1"),
        "ssl.quorum.trustStore.location": authority.certificate,
    }
    ensemble = sandbox.ensemble(OURS, settings=stores, flags=[jaas.members_flag(sandbox.path)])
    tls_steps = ({"portUnification": "true"}, {"sslQuorum": "true"}, {"portUnification": "false"})
    for tls_step, sasl_key in zip(tls_steps, SASL, strict=True):
        ensemble.settings |= tls_step | {sasl_key: "true"}
        for member in ensemble:
            member.configure()
        for member in ensemble:
            assert may_stop(verdict(sandbox, ensemble, *WAIT)[1]) == {1, 2, 3}
            member.stop()
            member.start()
