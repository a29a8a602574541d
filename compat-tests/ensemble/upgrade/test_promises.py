"""The comparison of two interfaces finds what it should."""

import pytest

from ensemble.upgrade.promises import breaks, json_fields, objections

OLD = {"id": 1, "members": [{"lag": None, "alarms": []}, {"lag": 2, "alarms": []}]}


@pytest.mark.parametrize(
    ("new", "broken"),
    [
        pytest.param({"id": 1.5, "members": [{"lag": 0, "alarms": ["a"], "more": 1}]}, [], id="additions"),
        pytest.param({"id": 1, "members": [{"alarms": []}]}, [".members[].lag"], id="removed"),
        pytest.param(OLD | {"id": "1"}, [".id"], id="string"),
        pytest.param(OLD | {"id": True}, [".id"], id="boolean"),
        pytest.param(OLD | {"id": None}, [".id"], id="null"),
        pytest.param(OLD | {"members": [*OLD["members"], {"lag": "2"}]}, [".members[].lag"], id="second-type"),
    ],
)
def test_change_of_a_field(new, broken):
    assert list(breaks(json_fields([OLD]), json_fields([new]))) == broken


def test_empty_array_does_not_hide_its_fields():
    assert ".members[].lag" in breaks(json_fields([OLD]), json_fields([OLD | {"members": []}]))


def test_null_and_empty_array_have_no_type():
    fields = json_fields([OLD | {"leader": None}])
    assert {path for path, types in fields.items() if not types} == {".leader", ".members[].alarms[]"}


def test_exception_must_be_needed_and_announced():
    old = {"command a": set(), "command a --to": set(), "command ab": set()}
    new, exceptions = {"command ab": set()}, {"command a": "`a` is gone"}
    assert objections(old, new, exceptions, "`a` is gone.") == []
    assert objections(old, new, {}, "") == ["command a is gone", "command a --to is gone"]
    assert objections(old, {}, exceptions, "`a` is gone.") == ["command ab is gone"]
    assert objections(old, old, exceptions, "`a` is gone.") == ["the exception for command a is stale"]
    assert objections(old, new, exceptions, "") == ["the changelog does not say '`a` is gone'"]
