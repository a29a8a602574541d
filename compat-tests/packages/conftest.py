"""One Docker engine and one image for all tests. Those that use them are in `xdist_group("docker")`."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import java
from harness.project import TESTS
from harness.sandbox import Sandbox
from packages import kinds
from packages.docker import Docker, running_engine


@pytest.fixture(scope="session")
def packages() -> Iterator[kinds.Build]:
    """The Debian package, the RPM and the archive. Their tests are marked `go`, and in `xdist_group("debian")`."""
    with Sandbox("packages") as sandbox:
        yield kinds.build(sandbox)


@pytest.fixture(scope="session")
def older_packages() -> Iterator[kinds.Build]:
    with Sandbox("older-packages") as sandbox:
        yield kinds.build_older(sandbox)


@pytest.fixture(scope="session")
def package(packages: kinds.Build) -> Path:
    """The Debian package."""
    return packages.file("deb")


@pytest.fixture(scope="session")
def docker_environment() -> Iterator[dict[str, str]]:
    with running_engine() as environment:
        yield environment


@pytest.fixture(scope="session")
def image(docker_environment: dict[str, str]) -> Iterator[str]:
    """The tag of the image that docker/build makes from the binary under test."""
    with Sandbox("image") as sandbox:
        docker = Docker(sandbox, docker_environment)
        tag = docker.tag("test")
        docker.build_image(tag)
        yield tag


@pytest.fixture(scope="session")
def java_image(docker_environment: dict[str, str]) -> Iterator[str]:
    """The tag of a stand-in for the official image of ZooKeeper 3.9, whose metrics existing dashboards use."""
    # Not every release has its exporter on Maven Central.
    exporter = "org.apache.zookeeper:zookeeper-prometheus-metrics:3.9.7"
    classpath = java.release_classpath(
        "zookeeper-monitored", java.VERSIONS["java-3.9"], exporter, *java.JETTY_9, f"{java.JACKSON}:2.22.3"
    )
    with Sandbox("java-image") as sandbox:
        docker = Docker(sandbox, docker_environment)
        tag = docker.tag("java")
        docker.run([TESTS / "packages/containers/java-image", tag, classpath])
        yield tag


@pytest.fixture
def docker(sandbox: Sandbox, docker_environment: dict[str, str]) -> Docker:
    return Docker(sandbox, docker_environment).watch_exits()
