"""Runs the handbook's procedures, verbatim, against real ensembles.

A procedure is the code blocks of one section that are marked `sh procedure`. Its way back is marked
`sh procedure undo`. A script in `scenarios` causes an accident, follows procedures, and checks the outcome. site.sh
provides the machines. Where a scenario says `record` instead of `follow`, the output is compared with the page.
A scenario that begins with `set_up` also runs on the secured sites of kinds.sh.
"""

import re
from pathlib import Path

import pytest

from ensemble.java_client import curator_classpath
from harness import conda, java
from harness.needs import UNSHARE
from harness.project import TESTS
from harness.server import disk_library
from operations.handbook.pages import HANDBOOK, PAGES, save_programs
from operations.handbook.procedures import SCENARIOS, procedures, recorded_in

HERE = Path(__file__).parent
WITH_APPLICATIONS = HERE / "scenarios/open_to_closed.sh"
WITH_BUCKET = HERE / "scenarios/bucket.sh"


def scenarios():
    for scenario in SCENARIOS:
        if scenario == WITH_BUCKET:
            continue
        if scenario != WITH_APPLICATIONS:
            marks = [pytest.mark.output] if recorded_in(scenario) else []
            yield pytest.param(scenario, "open", id=scenario.stem, marks=marks)
        if "\nset_up\n" in scenario.read_text():
            for kind in ("secured", "flags"):
                yield pytest.param(scenario, kind, id=f"{scenario.stem}-{kind}")


@pytest.mark.standard
def test_every_procedure_is_in_a_scenario():
    scripts = "".join(script.read_text() for script in [*SCENARIOS, HERE / "kinds.sh", HERE / "site.sh"])
    scripts = scripts.replace("\nrecord ", "\nfollow ")
    assert [name for name in procedures() if f"follow {name}\n" not in scripts.replace(" >", "\n")] == []


@pytest.mark.standard
def test_only_new_machines_use_the_service_of_the_package():
    """After a migration by one line, the server runs under ZooKeeper's service."""
    command = re.compile(r"systemctl (start|stop|restart|reload|disable --now) ferrokeeper(?!-backup)")
    assert [page.name for page in PAGES if command.search(page.read_text())] == []


@pytest.mark.slow
@pytest.mark.namespaces
@pytest.mark.openssl
@pytest.mark.curl
@pytest.mark.parametrize(("scenario", "kind"), list(scenarios()))
def test_scenario(sandbox, operator_env, recorder, scenario, kind):
    run_scenario(sandbox, operator_env, recorder, scenario, kind)


@pytest.mark.slow
@pytest.mark.namespaces
@pytest.mark.openssl
@pytest.mark.java
def test_open_ensemble_is_closed_while_applications_hold_locks(sandbox, operator_env, recorder):
    libraries = f"{curator_classpath()}:{java.maven_classpath('netty', *java.NETTY)}"
    for version, pages in {"plain": ["recipes.md"], "secure": ["recipes.md", "secure-clients.md"]}.items():
        directory = sandbox.directory(version)
        for page in pages:
            for language in ("python", "java"):
                save_programs(HANDBOOK / page, language, directory)
        sandbox.run(["javac", "-cp", f".:{libraries}", "Lock.java", "Leader.java"], cwd=directory)
    options = " ".join([*java.TEST_JVM, java.logging_flag(sandbox.path, "WARN", "System.err")])
    env = {"LIBRARIES": libraries, "CURATOR_OPTIONS": options, "PYTHONPATH": TESTS}
    run_scenario(sandbox, operator_env | env, recorder, WITH_APPLICATIONS)


@pytest.mark.slow
@pytest.mark.output
@pytest.mark.namespaces
@pytest.mark.curl
@pytest.mark.micromamba
@pytest.mark.prometheus
@pytest.mark.node_exporter
def test_lost_site_is_restored_from_the_bucket(sandbox, operator_env, recorder):
    path = f"{conda.programs('bucket', 'rclone', 'seaweedfs')}:{operator_env['PATH']}"
    run_scenario(sandbox, operator_env | {"PATH": path}, recorder, WITH_BUCKET)


def run_scenario(sandbox, env, recorder, scenario, kind="open"):
    plain, recorded = sandbox.directory("procedures"), sandbox.directory("recorded")
    for name, steps in procedures().items():
        (plain / name).write_text("".join(block.code for _, block in steps))
        if kind == "open" and name in recorded_in(scenario):
            (recorded / name).write_text("".join(recorder.script(*step) for step in steps))

    sandbox.run([*UNSHARE, HERE / "site.sh", scenario, kind], env=env | {"DISK_LIBRARY": disk_library()})
    for log in sandbox.path.glob("zk*.log"):
        assert re.findall("alarm restart_unsafe: .*", log.read_text()) == [], log
    recorder.compare()
