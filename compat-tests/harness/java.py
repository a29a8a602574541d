"""ZooKeeper's releases and other Java libraries, from Maven Central."""

import functools
import os
import subprocess
import sys
from pathlib import Path

from harness.project import cached, lock

# The releases by kind of server. `java` is the reference that tests compare with.
VERSIONS = {
    "java": os.environ.get("ZK_VERSION", "3.10.0"),
    "java-3.9": "3.9.7",
    "java-3.9.5": "3.9.5",
    "java-3.8": "3.8.8",
}
# The kind `debian`, from the package libzookeeper-java. That server has no logging library, and is silent.
DEBIAN_JAR = "/usr/share/java/zookeeper.jar"

# The JVMs of tests live for seconds: the optimising compiler would cost more than it saves.
SHORT_JVM = ("-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")
TEST_JVM = ("-Xmx384m", *SHORT_JVM)

# The libraries of a release have the versions that it ships with, so that it behaves as it does for its users.
NETTY = ("io.netty:netty-handler:4.1.138.Final", "io.netty:netty-transport-native-epoll:4.1.138.Final")
JETTY_12 = ("org.eclipse.jetty:jetty-server:12.1.12", "org.eclipse.jetty.ee10:jetty-ee10-servlet:12.1.12")
JETTY_9 = ("org.eclipse.jetty:jetty-server:9.4.58.v20250814", "org.eclipse.jetty:jetty-servlet:9.4.58.v20250814")
JACKSON = "com.fasterxml.jackson.core:jackson-databind"

POM = """<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
<groupId>compat</groupId><artifactId>classpath</artifactId><version>1</version><packaging>pom</packaging>
<dependencies>{}</dependencies></project>
"""
COORDINATES = ("groupId", "artifactId", "version", "classifier")

LOGBACK = """<configuration>
  <appender name="CONSOLE" class="ch.qos.logback.core.ConsoleAppender">
    <target>{target}</target>
    <encoder><pattern>%d{{HH:mm:ss.SSS}} %-5level [%thread] %logger{{0}} - %msg%n</pattern></encoder>
  </appender>
  <root level="{level}"><appender-ref ref="CONSOLE"/></root>
</configuration>
"""


@functools.cache
def jdk_version() -> str:
    """Identifies the JDK on the PATH. It belongs in the key of cached files that only this JDK can read."""
    return subprocess.run(["java", "--version"], capture_output=True, text=True, check=True).stdout


def maven_environment() -> dict[str, str]:
    return {**os.environ, "MAVEN_OPTS": " ".join((*SHORT_JVM, os.environ.get("MAVEN_OPTS", "")))}


def dependency(artifact: str) -> str:
    parts = "".join(f"<{tag}>{value}</{tag}>" for tag, value in zip(COORDINATES, artifact.split(":")))
    return f"<dependency>{parts}</dependency>"


@functools.cache
def maven_classpath(name: str, *artifacts: str) -> str:
    """The class path of GROUP:ARTIFACT:VERSION[:CLASSIFIER] and their dependencies, kept in the cache as `name`."""

    def fill(directory: Path) -> None:
        dependencies = "".join(map(dependency, artifacts))
        (directory / "pom.xml").write_text(POM.format(dependencies))
        command = ["mvn", "-q", "-B", "dependency:build-classpath", "-Dmdep.outputFile=classpath"]
        with lock("maven"):  # Maven does not lock its local repository.
            subprocess.run(command, cwd=directory, env=maven_environment(), stdout=sys.stderr, check=True)

    return (cached(f"maven-{name}", artifacts, fill) / "classpath").read_text()


def release_classpath(name: str, version: str, *extras: str) -> str:
    """A ZooKeeper release with its optional dependencies, in the versions that it ships with.

    Not every release brings a logging library.
    """
    return maven_classpath(
        f"{name}-{version}",
        f"org.apache.zookeeper:zookeeper:{version}",
        "io.dropwizard.metrics:metrics-core:4.1.12.1",
        "org.xerial.snappy:snappy-java:1.1.10.5",
        "commons-cli:commons-cli:1.5.0",
        *extras,
    )


def classpath(kind: str = "java", admin: bool = False, logging: bool = True) -> str:
    """The server and client of a release. `admin` adds the AdminServer's libraries, `logging` adds logback."""
    if kind == "debian":
        return DEBIAN_JAR
    version = VERSIONS[kind]
    is_recent = tuple(map(int, version.split(".")[:2])) >= (3, 10)
    extras = NETTY if is_recent else ()  # TLS needs Netty, which is optional from 3.10 on.
    if admin:
        extras += (*(JETTY_12 if is_recent else JETTY_9), f"{JACKSON}:2.22.3")
    jars = release_classpath("zookeeper-admin" if admin else "zookeeper", version, *extras)
    return f"{jars}:{logback()}" if logging and "/logback-" not in jars else jars


def logback() -> str:
    """Logback's jars, which only the oldest release depends on."""
    jars = release_classpath("zookeeper", VERSIONS["java-3.8"]).split(":")
    return ":".join(jar for jar in jars if "/logback-" in jar)


def logging_flag(directory: Path, level: str = "INFO", target: str = "System.out") -> str:
    """Writes a configuration for logback into the directory, and returns the JVM option that names the file."""
    path = directory / f"logback-{level.lower()}-{target.removeprefix('System.')}.xml"
    path.write_text(LOGBACK.format(level=level, target=target))
    return f"-Dlogback.configurationFile={path}"
