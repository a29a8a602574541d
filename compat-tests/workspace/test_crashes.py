"""The harness fails a test in which one of our processes has crashed. The cases for containers are in `packages`."""

import os
import subprocess
import sys
import tempfile
from xml.etree import ElementTree

from harness.project import TESTS


def test_planted_crashes_fail_their_tests(sandbox, subtests):
    report = sandbox.path / "report.xml"
    # With a crash log and a directory of its own, the inner run does not fail this test.
    with tempfile.TemporaryDirectory() as kept:
        options = ["-p", "no:cacheprovider", f"--junit-xml={report}", "workspace/planted_crashes.py"]
        env = os.environ | {"HARNESS_CRASH_LOG": "", "TMPDIR": kept, "SERVER": "ferrokeeper", "PYTEST_ADDOPTS": ""}
        assert subprocess.run([sys.executable, "-m", "pytest", *options], cwd=TESTS, env=env).returncode == 1
    cases = list(ElementTree.parse(report).iter("testcase"))
    assert cases
    for case in cases:
        with subtests.test(case.get("name")):
            assert case.find("failure") is None, "the test has failed by itself"
            assert case.find("error") is not None, "the crash went unnoticed"
            assert case.find("error").get("message").startswith('failed on teardown with "harness.sandbox.Crashed')
