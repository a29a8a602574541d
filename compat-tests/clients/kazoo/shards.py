"""A pytest plugin for Kazoo's suite. With SHARD=2/4, it runs every fourth test, starting with the second."""

import os

import pytest


@pytest.hookimpl(trylast=True)  # after the deselection
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    number, count = map(int, os.environ["SHARD"].split("/"))
    items[:] = items[number - 1 :: count]
