"""The parts of a qualification, and the result that each part leaves."""

import dataclasses
import json
from collections.abc import Mapping
from pathlib import Path

from harness.project import TESTS
from harness.types import JsonObject

RESULTS = TESTS / "qualification/results"

# The parts that run tests, with their arguments for pytest. Each runs all tiers, and each test is in exactly one part.
SUITES = {
    "workspace": ["workspace", "qualification"],
    "protocol": ["protocol"],
    "clients": ["clients"],
    "ensemble": ["ensemble", "--ignore=ensemble/upgrade", "--ignore=ensemble/endurance", "--ignore=ensemble/vms"],
    "upgrade": ["ensemble/upgrade"],
    "endurance": ["ensemble/endurance"],
    "vms": ["ensemble/vms"],
    "security": ["security"],
    "operations": ["operations"],
    "packages": ["packages", "--ignore=packages/chart"],
    "chart": ["packages/chart"],
}
PARTS = (*SUITES, "reproduce", "soak")


@dataclasses.dataclass
class Result:
    # The commit of the tests, which may be later than that of the program.
    commit: str
    version: str
    # The SHA-256 of the program. `None` if the part has compiled and tested sources that are not the program's.
    sha256: str | None
    rustc: str
    machine: str
    date: str
    passed: bool = False
    # The runs of this part on this program that failed, or were interrupted, before this run.
    failed_attempts: int = 0
    # Why each of those runs has not passed, and this one, if it has not.
    failures: list[str] = dataclasses.field(default_factory=list)
    # What the part has counted or measured.
    details: JsonObject = dataclasses.field(default_factory=dict)

    def write(self, directory: Path, part: str) -> None:
        (directory / f"{part}.json").write_text(json.dumps(dataclasses.asdict(self), indent=2) + "\n")


def read_results(directory: Path) -> dict[str, Result]:
    paths = {part: directory / f"{part}.json" for part in PARTS}
    return {part: Result(**json.loads(path.read_text())) for part, path in paths.items() if path.exists()}


def missing_parts(results: Mapping[str, Result], sha256: str | None) -> list[str]:
    """The parts that have not passed on the program with this checksum."""
    passed = {part for part, result in results.items() if result.passed and result.sha256 == sha256}
    return [part for part in PARTS if part not in passed]
