"""`ferrokeeper ensemble`: discovery from any one member, the verdict, `--wait`, and the options of remote commands."""

import json
import signal

import pytest

from harness.ensemble import Ensemble
from harness.ports import free_port
from harness.project import FERROKEEPER, ROOT
from harness.server import SUPER_PASSWORD
from harness.waiting import PATIENCE, eventually
from operations.admin.helpers import HOUR_MS, under_load
from operations.health import EXIT_CODES, OURS, MemberOnOwnHost, UsualEnsemble, out_of_reach, run, shown

CERTIFICATES = ROOT / "src/security/testdata"


class EnsembleOnOwnHosts(Ensemble):
    member = MemberOnOwnHost


def wait(sandbox, member):
    done = run(sandbox, "--server", member.connect_string, "--wait", f"{PATIENCE}s")
    assert done.returncode == 0 and done.stdout.startswith("HEALTHY"), done
    return done.stdout


def test_any_member_or_its_file_leads_to_all_members(sandbox):
    ensemble = sandbox.ensemble(OURS, ["ferrokeeper"], cls=UsualEnsemble)
    client = ensemble[2].session()
    client.ensure("/secret")
    for server in (ensemble[4].connect_string, ensemble[1].config):
        result = shown(sandbox, server, "healthy", ["serving"] * 4)
        members = result["members"]
        assert [member["address"] for member in members] == [member.connect_string for member in ensemble]
        assert [member["role"] for member in members] == [member.mode() for member in ensemble]
        assert (result["leader"], result["voters"], result["voters_serving"]) == (ensemble.leader().sid, 3, 3)
        assert members[0]["clients"] == 0 and members[0]["disk_free_bytes"] > 0
        assert 0 < members[0]["memory_used_bytes"] < members[0]["memory_limit_bytes"]

    command = [FERROKEEPER, "ensemble", "--output", "json"]
    environment = {"FERROKEEPER_SERVER": ensemble[3].connect_string}

    def shows_the_client():
        with open(sandbox.path / "output", "w+") as output:
            tool = sandbox.spawn(command, stdout=output, env=environment)
            while tool.poll() is None:
                client.exists("/")
            output.seek(0)
            member = json.load(output)["members"][1]
        return member["clients"] == 1 and (member["requests_per_second"] or 0) > 0

    eventually("the client and its requests", shows_the_client)
    # Anybody may read the report.
    report = ensemble[2].four_letter("rprt")
    assert json.loads(report)["id"] == 2 and "secret" not in report and str(sandbox.path) not in report


def test_exit_code_follows_the_quorum(sandbox):
    ensemble = sandbox.ensemble(OURS, ["ferrokeeper"], cls=UsualEnsemble)
    given = ensemble[2].connect_string
    ensemble[1].kill()
    result = shown(sandbox, given, "degraded", ["unreachable", "serving", "serving", "serving"])
    assert result["summary"] == "2 of 3 voters and 1 of 1 observers serve. One more failure stops the ensemble."
    assert "refused" in result["members"][0]["error"]

    ensemble[3].kill()
    result = shown(sandbox, given, "unavailable", ["unreachable", "looking", "unreachable", "looking"])
    assert result["members"][3]["address"] == ensemble[4].connect_string
    ensemble.kill()
    done = run(sandbox, "--server", given, "--wait", "1s")
    assert done.returncode == 3 and done.stdout.startswith("UNAVAILABLE  No server responds.\n")
    assert "add their addresses to --server" in done.stdout
    assert "gave up after 1s" in done.stderr


@pytest.mark.extended
@pytest.mark.parametrize("leader", ["ferrokeeper", pytest.param("java", marks=pytest.mark.java)])
def test_member_behind_a_forwarded_port_asks_the_others(sandbox, leader):
    ensemble = sandbox.ensemble([leader, *OURS[1:]], settings={"4lw.commands.whitelist": None})
    forwarded = free_port()
    given = f"127.0.0.1:{forwarded}"
    outside = out_of_reach(ensemble)
    outside["REDIRECTS"] += f" {forwarded}:{ensemble[1].port}"
    result = shown(sandbox, given, "healthy", ["serving"] * 3, env=outside)
    assert [member["relayed_by"] for member in result["members"]] == [None, 1, 1]
    assert result["members"][2]["version"].startswith("Java") == (leader == "java")
    done = run(sandbox, "--server", given, "--wait", f"{PATIENCE}s", "--may-stop", 2, env=outside)
    assert done.returncode == 0 and "asked through server 1. The client port is unchecked" in done.stdout

    ensemble[2].kill()
    done = run(sandbox, "--server", given, env=outside)
    assert done.returncode != 0 and "server 2: server 1 gets no report from it either" in done.stdout


def test_one_closed_client_port_is_a_fault(sandbox):
    ensemble = sandbox.ensemble(OURS)
    states = ["serving", "unreachable", "serving"]
    shown(sandbox, ensemble[1].connect_string, "degraded", states, env=out_of_reach([ensemble[2]]))


def test_relayed_reports_show_a_stranger_nothing_of_the_status_query(sandbox):
    ensemble = sandbox.ensemble(OURS, admin=True)
    for relayed in eventually("reports", lambda: json.loads(ensemble[1].four_letter("mbrs") or "[]")):
        assert relayed["report"]["id"] == relayed["id"] != 1
        assert not relayed["report"].keys() & {"history", "dashboard"}


def test_leader_without_followers_does_not_vouch_for_a_quorum(sandbox):
    ensemble = sandbox.ensemble(OURS, settings={"syncLimit": 1000})
    leader = ensemble.leader()
    for follower in ensemble.followers():
        follower.kill()
    assert run(sandbox, "--server", leader.connect_string).stdout.startswith("UNAVAILABLE")


def test_stalled_disk_of_the_leader_is_not_healthy(sandbox):
    ensemble = sandbox.ensemble(OURS, settings={"syncLimit": 1000}, start=False)
    for member in ensemble:
        member.set_disk_faults()
    ensemble.start()
    leader, follower = ensemble.leader(), ensemble.followers()[0]
    client = follower.session()
    client.ensure("/before")
    ensemble.wait_equal_zxid()
    leader.set_disk_faults(slow_ms=10 * PATIENCE * 1000)
    client.ensure("/after")

    def names_the_disk():
        verdict = run(sandbox, "--server", follower.connect_string).stdout.splitlines()[0]
        return verdict.startswith("DEGRADED") and f"Server {leader.sid} has been waiting for its disk" in verdict

    eventually("a verdict that names the disk", names_the_disk)


@pytest.mark.extended
def test_slow_disks_count_only_if_clients_wait(sandbox):
    settings = {"syncLimit": 1000, "election.failureTimeoutMs": HOUR_MS, "maxSessionTimeout": HOUR_MS}
    ensemble = sandbox.ensemble(OURS, settings=settings, start=False, admin=True)
    for member in ensemble:
        member.set_disk_faults()
    ensemble.start()
    leader, (first, second) = ensemble.leader(), ensemble.followers()
    for path in ("/app", "/app/config"):
        leader.session().ensure(path)

    def result_that(condition):
        def attempt():
            done = run(sandbox, "--server", leader.connect_string, "--output", "json")
            result = json.loads(done.stdout)
            assert done.returncode == EXIT_CODES[result["health"]]
            return condition(result) and result

        return eventually(lambda: f"another result than {run(sandbox, '--server', leader.connect_string)}", attempt)

    def slow_cards():
        return [card.get("slow") for card in leader.http("GET", "/dashboard/api/overview").json()["members"]]

    with under_load(leader):
        first.set_disk_faults(slow_ms=300)
        is_noted = lambda result: any("the disk is slow" in note["text"] for note in result["notes"])
        result = result_that(lambda result: is_noted(result) and result["health"] == "healthy")
        assert result["members"][first.sid - 1]["fsync_latency_us"] >= 300_000

        for member in (first, second):
            member.set_disk_faults(slow_ms=1100)
        result = result_that(lambda result: result["health"] == "slow" and result["summary"].count("The disk") == 2)
        assert f"Writes at server {leader.sid} take" in result["summary"]
        assert f"The disk of server {leader.sid}" not in result["summary"]
        assert result["members"][leader.sid - 1]["write_latency_us"] >= 1_000_000
        done = run(sandbox, "--server", leader.connect_string, "--wait", f"{PATIENCE}s")
        assert done.returncode == 0 and done.stdout.startswith("SLOW")
        eventually("slow cards on the dashboard", lambda: all(slow_cards()), interval=0.2)

        for member in (first, second):
            member.set_disk_faults()
        result_that(lambda result: result["health"] == "healthy")
        eventually("no slow card on the dashboard", lambda: slow_cards() == [False] * 3, interval=0.2)


@pytest.mark.extended
def test_wait_is_the_only_step_between_restarts(sandbox):
    ensemble = sandbox.ensemble(OURS, cls=UsualEnsemble)
    for member in (ensemble[1], ensemble[3]):
        member.stop()
        member.spawn()
        output = wait(sandbox, member)
        assert member.mode() in ("follower", "leader")
    verdict, headings, *rows = output.splitlines()
    assert verdict == "HEALTHY  3 of 3 voters serve."
    assert " ".join(headings.split()) == "ID ADDRESS ROLE STATE LAG CLIENTS REQ/S WRITE FSYNC MEMORY DISK"
    assert rows[3].startswith("VERSION  ") and rows[3].endswith(": server 1, server 2, server 3")
    assert rows[4] == "MAY STOP  server 1, server 2, server 3"
    assert [row.split()[:2] for row in rows[:3]] == [[str(member.sid), member.connect_string] for member in ensemble]

    leader = ensemble.leader()
    leader.process.send_signal(signal.SIGTERM)
    assert run(sandbox, "--server", leader.connect_string, "--wait", "2s").returncode in (1, 3)
    assert leader.wait_exit() == 0


def test_frozen_members_neither_hang_the_tool_nor_pass_for_a_quorum(sandbox):
    ensemble = sandbox.ensemble(OURS, settings={"syncLimit": 1000})
    ensemble[1].pause()
    ensemble[2].pause()
    result = shown(sandbox, ensemble[3].connect_string, "unavailable", ["unreachable", "unreachable", "no contact"])
    assert "no response within" in result["members"][0]["error"]


def test_frozen_member_costs_one_timeout_and_the_table_fits(sandbox):
    ensemble = sandbox.ensemble(OURS)
    ensemble[1].pause()

    def output_after_one_timeout():
        output = run(sandbox, "--server", ensemble[3].connect_string).stdout
        return "server 1: no response within 3.5s" in output and output

    table = eventually("a short second wait", output_after_one_timeout).splitlines()[1:5]
    assert "unreachable" in table[1] and max(map(len, table)) <= 100


def test_lagging_member_is_not_healthy(sandbox):
    ensemble = sandbox.ensemble(OURS, settings={"syncLimit": 1000}, start=False)
    ensemble[1].set_disk_faults()
    ensemble.start()
    client = ensemble[3].session()
    client.ensure("/before")
    ensemble.wait_equal_zxid()
    ensemble[1].set_disk_faults(slow_ms=10 * PATIENCE * 1000)
    client.ensure("/after")
    assert ensemble[1].connect(60_000).exists("/after"), "only the disk lags"
    shown(sandbox, ensemble[3].connect_string, "degraded", ["lagging", "serving", "serving"])


@pytest.mark.java
def test_java_member_is_found_by_a_guess_and_leads_to_the_others(sandbox):
    ensemble = sandbox.ensemble(["java", *OURS[1:]], cls=EnsembleOnOwnHosts, port=free_port(), admin=True)
    for member in (ensemble[1], ensemble[3]):
        result = shown(sandbox, member.connect_string, "healthy", ["serving"] * 3)
        assert [member["address"] for member in result["members"]] == [member.connect_string for member in ensemble]
        java = result["members"][2]
        assert java["version"].startswith("Java 3.") and java["memory_percent"] is None
        assert java["address_guessed"] == (member.kind != "java")
    view = lambda name: ensemble[1].http("GET", f"/dashboard/api/{name}").json()
    eventually("the dashboard's verdict", lambda: view("overview")["verdict"]["summary"] == result["summary"])
    warning = "server 3: a Java server cannot answer this question"
    eventually("the dashboard's warning", lambda: view("slow").get("warnings") == [warning])


@pytest.mark.java
def test_java_member_without_a_quorum_logs_no_stack_trace(sandbox):
    member = sandbox.ensemble(["java"] * 3, start=False)[1].spawn()
    eventually("Java's response", lambda: "not serving" in run(sandbox, "--server", member.connect_string).stdout)
    assert "Processing srvr" in member.log() and "Len error" not in member.log()


@pytest.mark.openssl
@pytest.mark.extended
def test_tls_options_and_an_expiring_certificate(sandbox):
    key, certificate, key_store = (sandbox.path / f"{name}.pem" for name in ("key", "certificate", "store"))
    request = "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1"
    sandbox.run(["openssl", *request.split(), "-keyout", key, "-out", certificate])
    key_store.write_text(key.read_text() + certificate.read_text())
    settings = {"secureClientPort": free_port(), "ssl.keyStore.location": key_store}
    server = sandbox.server(settings | {"ssl.trustStore.location": certificate}, "ferrokeeper")
    address = f"127.0.0.1:{server.settings['secureClientPort']}"
    options = ["--cacert", certificate, "--cert", certificate, "--key", key]
    for given in (address, server.config):
        assert shown(sandbox, given, "healthy", ["serving"], *options)["members"][0]["role"] == "standalone"
    eventually("advice about TLS", lambda: "--cacert" in run(sandbox, "--server", address).stdout)

    key_store.write_bytes((CERTIFICATES / "expired.pem").read_bytes())
    server.process.send_signal(signal.SIGHUP)
    server.wait_alarm("certificate_expiring")
    assert f"warning  {server.connect_string}: a certificate in the key store" in wait(sandbox, server)


def test_credentials_come_from_the_environment_and_are_never_shown(sandbox):
    ensemble = sandbox.ensemble(OURS)
    environment = {"FERROKEEPER_AUTH": f"digest:other:x\ndigest:{SUPER_PASSWORD}\n"}
    arguments = ["move-leader", "--to", 1, "--server", ensemble[2].config, "--output", "json"]
    output = eventually("a hand-over", lambda: run(sandbox, *arguments, env=environment).stdout)
    assert json.loads(output) == {"leader": 1}
    assert SUPER_PASSWORD not in run(sandbox, "--help", env=environment).stdout
    done = run(sandbox, env={"FERROKEEPER_AUTH": "hush"})
    assert done.returncode == 2 and "hush" not in done.stderr
