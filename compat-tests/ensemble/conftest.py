import pytest

from ensemble.scenario import ReconfigScenario, Scenario


@pytest.fixture
def start_mix(sandbox, mix):
    """start_mix(participants, observers, settings, ...) returns an ensemble of the test's mix."""

    def start(participants=3, observers=0, settings=None, **options):
        return sandbox.ensemble(mix.participants(participants), [mix.observer] * observers, settings, **options)

    return start


@pytest.fixture
def start_scenario(sandbox, start_mix):
    """Like `start_mix`, but also starts the workload, and returns a `Scenario`."""
    return lambda **options: Scenario(sandbox, start_mix(**options))


@pytest.fixture
def start_reconfig_scenario(sandbox, start_mix):
    """Like `start_scenario`, with dynamic reconfiguration enabled."""
    return lambda **options: ReconfigScenario(sandbox, start_mix(settings=ReconfigScenario.SETTINGS, **options))
