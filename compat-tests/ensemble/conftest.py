from collections.abc import Callable
from typing import Any

import pytest

from ensemble.mixes import Mix
from ensemble.scenario import ReconfigScenario, Scenario
from harness.ensemble import Ensemble
from harness.sandbox import Sandbox
from harness.types import Settings


@pytest.fixture
def start_mix(sandbox: Sandbox, mix: Mix) -> Callable[..., Ensemble]:
    """start_mix(participants, observers, settings, ...) returns an ensemble of the test's mix."""

    def start(participants: int = 3, observers: int = 0, settings: Settings | None = None, **options: Any) -> Ensemble:
        return sandbox.ensemble(mix.participants(participants), [mix.observer] * observers, settings, **options)

    return start


@pytest.fixture
def start_scenario(sandbox: Sandbox, start_mix: Callable[..., Ensemble]) -> Callable[..., Scenario]:
    """Like `start_mix`, but also starts the workload, and returns a `Scenario`."""
    return lambda **options: Scenario(sandbox, start_mix(**options))


@pytest.fixture
def start_reconfig_scenario(sandbox: Sandbox, start_mix: Callable[..., Ensemble]) -> Callable[..., ReconfigScenario]:
    """Like `start_scenario`, with dynamic reconfiguration enabled."""
    return lambda **options: ReconfigScenario(sandbox, start_mix(settings=ReconfigScenario.SETTINGS, **options))
