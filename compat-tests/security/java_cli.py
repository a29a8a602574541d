"""ZooKeeper's command-line client, which stands for the Java client in these tests."""

from collections.abc import Sequence

from harness import java
from harness.sandbox import Sandbox
from harness.types import Command

NO_SASL = ["-Dzookeeper.sasl.client=false"]


def command(sandbox: Sandbox, connect_string: str, flags: Sequence[str]) -> Command:
    logging = java.logging_flag(sandbox.path, "WARN", "System.err")
    jvm = ["java", *java.TEST_JVM, logging, *flags, "-cp", java.classpath(), "org.apache.zookeeper.ZooKeeperMain"]
    return [*jvm, "-server", connect_string, "-timeout", "60000", "-waitforconnection"]


def run(sandbox: Sandbox, connect_string: str, flags: Sequence[str], *lines: str) -> str:
    """Types these lines in one session, and returns the output."""
    script = "".join(f"{line}\n" for line in (*lines, "quit"))
    done = sandbox.run(command(sandbox, connect_string, flags), input=script, check=False)
    return done.stdout + done.stderr
