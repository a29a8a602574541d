"""The harness fails a test in which a container, or a command in one, has crashed."""

import contextlib
import shutil

import pytest

from harness.preload import preload_library
from harness.sandbox import Crashed, Sandbox
from packages.docker import Docker

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("docker")]

PANICKING = {"LD_PRELOAD": "/panic.so", "PANIC_AFTER": "/dev/shm/panic"}


@contextlib.contextmanager
def must_fail(docker_environment, message):
    with pytest.raises(Crashed, match=message), Sandbox("planted") as sandbox:
        yield Docker(sandbox, docker_environment).watch_exits()
    shutil.rmtree(sandbox.path)


def start_with_library(docker, image, env=None):
    container = docker.start(image, f"--volume={preload_library('panic')}:/panic.so:ro", env=env)
    container.wait_serving()
    return container


def test_panic_before_a_restart(docker_environment, image):
    with must_fail(docker_environment, r"container \w+ exited with status 13[349]") as docker:
        container = start_with_library(docker, image, PANICKING)
        container.succeeds("touch", PANICKING["PANIC_AFTER"])
        container.wait_exit()
        docker("start", container)
        container.wait_serving()


def test_panic_of_a_command(docker_environment, image):
    with must_fail(docker_environment, r"a command in container \w+ exited with status 134") as docker:
        container = start_with_library(docker, image)
        container.succeeds("env", "LD_PRELOAD=/panic.so", "PANIC_AFTER=/", "ferrokeeper", "status")


def test_undeclared_error(docker_environment, image):
    with must_fail(docker_environment, r"container \w+ exited with status 2") as docker:
        docker("wait", docker.start(image, env={"ZOO_TICK_TIME": "never"}))
