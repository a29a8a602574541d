"""The golden files, against which the Rust tests check the codecs, are what the Java release produces.

UPDATE_GOLDEN=1 rewrites the files.
"""

import os
from pathlib import Path

import pytest

from harness import java
from harness.project import ROOT

pytestmark = [pytest.mark.java, pytest.mark.standard]

HERE = Path(__file__).parent


@pytest.mark.parametrize(
    ("golden", "program", "min_lines"),
    [
        pytest.param(HERE / "records.txt", [HERE / "Golden.java", "records"], 100, id="records"),
        pytest.param(ROOT / "jute/tests/java-text.txt", [HERE / "Golden.java", "text"], 100, id="text"),
        pytest.param(HERE / "files.txt", [HERE / "DataFiles.java"], 15, id="data_files"),
    ],
)
def test_golden_file_matches_java(sandbox, golden, program, min_lines):
    output = sandbox.run(["java", *java.SHORT_JVM, "-cp", java.classpath(logging=False), *program]).stdout
    assert output.count("\n") >= min_lines
    if os.environ.get("UPDATE_GOLDEN") == "1":
        golden.write_text(output)
    assert golden.read_text().split("\n") == output.split("\n")
