"""`ferrokeeper report` collects what all members say, and no values or secrets."""

import json
import tarfile

from harness.project import FERROKEEPER
from harness.server import SUPER_DIGEST, SUPER_PASSWORD
from harness.waiting import eventually
from operations.admin.helpers import HOUR_MS, open_session

SETTINGS = {
    "DigestAuthenticationProvider.superDigest": SUPER_DIGEST,
    "maxSessionTimeout": HOUR_MS,
    "syncLimit": 1000,
    "election.failureTimeoutMs": HOUR_MS,
}


def report_that(condition, sandbox, member):
    """Returns the files by name. A busy machine may let any single attempt miss a member."""
    path = sandbox.path / "ferrokeeper-report.tar.gz"
    command = [FERROKEEPER, "report", "--server", member.config, "--auth", f"digest:{SUPER_PASSWORD}"]

    def attempt():
        path.unlink(missing_ok=True)
        if sandbox.run(command, check=False).returncode != 0:
            return None
        assert path.stat().st_mode & 0o077 == 0
        with tarfile.open(path) as archive:
            files = {one.name.partition("/")[2]: archive.extractfile(one).read().decode() for one in archive}
        return condition(files) and files

    return eventually("the expected report", attempt)


def test_report_has_all_members_and_no_secrets(sandbox):
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3, settings=SETTINGS, start=False)
    for member in ensemble:
        member.set_disk_faults()
    session = open_session(ensemble.start().leader(), auth=SUPER_PASSWORD)
    session.ensure("/app")
    for member in ensemble:
        member.set_disk_faults(slow_ms=400)
    session.ensure("/app/stalled", b"confidential")
    for member in ensemble:
        member.set_disk_faults()

    def is_complete(files):
        warnings = [json.loads(text)["warnings"] for name, text in files.items() if name.endswith(".json")]
        return warnings == [[]] * 3 and all(files["members.txt"].count(key) == 3 for key in ("serverId=", "zk_version"))

    files = report_that(is_complete, sandbox, ensemble[1])
    for member in ensemble:
        assert member.connect_string in files["ensemble.txt"]
        assert f"server {member.sid} started" in files["events.json"]
    assert "/app/stalled" in files["slow.json"] and "super" in files["slow.json"]
    for secret in ("confidential", SUPER_PASSWORD, SUPER_DIGEST.partition(":")[2]):
        assert secret not in "".join(files.values())


def test_report_needs_no_quorum_and_overwrites_nothing(sandbox, tool):
    member = sandbox.ensemble(["ferrokeeper"] * 3, start=False)[1].spawn()
    files = report_that(lambda files: "looking" in files["members.txt"], sandbox, member)
    assert files["ensemble.txt"].startswith("UNAVAILABLE") and "does not serve" in files["events.json"]
    assert tool(lambda done: "File exists" in done.stderr, member, "report").returncode == 1
