"""A Docker engine, and the containers, networks and compose projects of one test."""

import contextlib
import json
import os
import platform
import re
import subprocess
import time
from collections.abc import Collection, Generator, Iterator, Sequence
from pathlib import Path
from typing import Any, Self, Unpack

from kazoo.client import KazooClient

from harness.crashes import crash_log, is_fatal, may_follow
from harness.project import FERROKEEPER, ROOT, lock
from harness.sandbox import RunOptions, Sandbox
from harness.types import Command, Completed, JsonObject, Process, StrPath, Variables, Word
from harness.waiting import PATIENCE, eventually

# Seconds between polls that start a process.
POLL_INTERVAL = 0.2
ONE_LEADER = ["follower", "follower", "leader"]
# Variables for the members of an ensemble, so that a starved machine causes no election.
LONG_FAILURE_TIMEOUT = {"SERVER_JVMFLAGS": "-Dzookeeper.election.failureTimeoutMs=60000"}


@contextlib.contextmanager
def running_engine() -> Generator[dict[str, str]]:
    """Yields the variables that select the engine: the machine's if one runs, otherwise one that is started here."""
    environment = {"DOCKER_BUILDKIT": "0"}
    # Two engines would use the same bridge.
    with lock("docker"), Sandbox("docker") as sandbox:
        if sandbox.run(["docker", "info"], check=False).returncode != 0:
            environment["DOCKER_HOST"] = start_engine(sandbox)
        yield environment


def start_engine(sandbox: Sandbox) -> str:
    """Starts an engine that ends with the sandbox, and returns its address for DOCKER_HOST."""
    forward_policy = sandbox.run(["iptables", "--list-rules", "FORWARD"]).stdout.splitlines()[0].split()
    sandbox.on_close(remove_bridges_and_rules, sandbox, forward_policy)
    host, _ = spawn_engine(sandbox)
    return host


def spawn_engine(sandbox: Sandbox, wrapper: Command = ()) -> tuple[str, Process]:
    """Starts dockerd through the command `wrapper`, and returns its address and its process."""
    host = f"unix://{sandbox.path}/docker.sock"
    files = {"data-root": "engine", "exec-root": "exec", "pidfile": "docker.pid"}
    options = [f"--{key}={sandbox.path / name}" for key, name in files.items()]
    daemon = sandbox.spawn([*wrapper, "dockerd", f"--host={host}", *options], log="dockerd")

    def docker(*arguments: Word) -> Completed:
        return sandbox.run(["docker", f"--host={host}", *arguments], check=False)

    def responds() -> bool:
        assert daemon.poll() is None, f"dockerd exited:\n{sandbox.log_tails()}"
        return docker("info").returncode == 0

    def stop() -> None:
        if containers := docker("ps", "--all", "--quiet").stdout.split():
            docker("rm", "--force", *containers)
        daemon.terminate()
        daemon.wait(PATIENCE)

    sandbox.on_close(stop)
    eventually("the Docker engine to respond", responds, interval=POLL_INTERVAL)
    return host, daemon


def remove_bridges_and_rules(sandbox: Sandbox, forward_policy: Sequence[str]) -> None:
    """Undoes what an engine changed in the machine's network."""
    bridge = r"docker0|br-[0-9a-f]{12}"
    for name in set(re.findall(bridge, sandbox.run(["ip", "-o", "link", "show", "type", "bridge"]).stdout)):
        sandbox.run(["ip", "link", "delete", name], check=False)
    rules = sandbox.run(["iptables-save"]).stdout.splitlines(keepends=True)
    others = "".join(rule for rule in rules if not re.search(f"DOCKER|{bridge}", rule))
    sandbox.run(["iptables-restore"], input=others, check=False)
    sandbox.run(["iptables", *forward_policy], check=False)


class Docker:
    """docker("ps", "--all") runs that command and returns its output.

    What the methods create is removed when the sandbox closes. The containers' logs are saved first.
    """

    def __init__(self, sandbox: Sandbox, environment: Variables) -> None:
        self.sandbox, self.environment = sandbox, environment
        self.declared_exits: set[str] = set()

    def watch_exits(self) -> Self:
        """Fails the test if a container of our image, or a command in one, crashes: see harness/crashes.py."""
        events = ["docker", "events", f"--since={time.time():.9f}", "--format={{json .}}"]
        events += [f"--filter=event={action}" for action in ("kill", "die", "exec_die", "oom")]
        stream = self.sandbox.spawn(events, log="docker-events", env=self.environment)

        def judge() -> None:
            # The stream may lag, and the engine remembers only its latest events. Together they have all.
            latest = self.run([*events, f"--until={time.time():.9f}"]).stdout
            assert stream.poll() is None, "the stream of the engine's events has ended"
            streamed = (self.sandbox.path / "docker-events.log").read_text().rpartition("\n")[0]
            lines = dict.fromkeys(streamed.splitlines() + latest.splitlines())
            for text in undeclared_exits([json.loads(line) for line in lines], self.declared_exits):
                crash_log().record(text)

        self.sandbox.on_close(judge)
        return self

    def __call__(self, *arguments: Word | Container, **options: Unpack[RunOptions]) -> str:
        return self.run(["docker", *map(str, arguments)], **options).stdout.strip()

    def run(self, command: Command, env: Variables | None = None, **options: Any) -> Completed:
        """Runs any command that uses the engine."""
        return self.sandbox.run(command, env={**self.environment, **(env or {})}, **options)

    def tag(self, name: str) -> str:
        """A unique tag for an image that the caller builds."""
        tag = f"ferrokeeper:{name}-{os.getpid()}"
        self.sandbox.on_close(lambda: self("image", "rm", "--force", tag, f"{tag}-plain", check=False))
        return tag

    def build_image(self, *tag: str, program: StrPath = FERROKEEPER, sources: Path = ROOT) -> None:
        """Runs docker/build. The image gets the program's shared libraries, and only Debian's are allowed.

        The quick build links the C++ library dynamically, and the machine may prefer that of a newer GCC.
        """
        debian_libraries = f"/lib/{platform.machine()}-linux-gnu"
        env = {"FERROKEEPER": program, "LD_LIBRARY_PATH": debian_libraries, "DOCKER_BUILDKIT": 0}
        self.run(["env", "--unset=LD_PRELOAD", sources / "docker/build", *tag], env=env)

    def network(self) -> str:
        name = self.sandbox.directory("network").name + "-" + self.sandbox.path.name
        self("network", "create", name)
        self.sandbox.on_close(lambda: self("network", "rm", name, check=False))
        return name

    def start(self, image: str, *options: Word, env: Variables | None = None, command: Command = ()) -> Container:
        """Starts a container whose client port is published on a free port of 127.0.0.1."""
        variables = [f"--env={key}={value}" for key, value in (env or {}).items()]
        container = Container(
            self, self("run", "--detach", "--publish=127.0.0.1::2181", *variables, *options, image, *command)
        )
        self.sandbox.on_close(container.close)
        return container

    def client(self, *addresses: str) -> KazooClient:
        """A connected Kazoo client."""
        # Without max_delay, the backoff after a long outage would exceed the session timeout.
        zk = KazooClient(",".join(addresses), timeout=10, connection_retry={"max_tries": -1, "max_delay": 0.5})
        self.sandbox.on_close(zk.close)
        self.sandbox.on_close(zk.stop)
        zk.start(timeout=PATIENCE)
        return zk


def undeclared_exits(events: list[JsonObject], declared: set[str]) -> Iterator[str]:
    """Describes the ends in the engine's events that no signal explains, unless the container's id is in `declared`."""
    # The engine may report a signal after the end that it caused.
    signals = [event["Actor"] for event in events if event["Action"] == "kill"]
    for event in events:
        id, attributes = event["Actor"]["ID"], event["Actor"]["Attributes"]
        status = int(attributes.get("exitCode", 0))
        if "ferrokeeper" not in attributes["image"]:
            continue
        if event["Action"] == "oom":
            yield f"container {id[:12]} ran out of memory"
        is_killed = any(each["ID"] == id and may_follow(status, int(each["Attributes"]["signal"])) for each in signals)
        is_command = event["Action"] == "exec_die"
        if is_fatal(status) or not (status == 0 or is_command or is_killed or id in declared):
            yield f"{'a command in ' * is_command}container {id[:12]} exited with status {status}"


class Container:
    def __init__(self, docker: Docker, id: str) -> None:
        self.docker, self.id = docker, id
        self.removed = False

    def __str__(self) -> str:
        return self.id[:12]

    def exec(self, *command: Word) -> str:
        return self.docker("exec", self, *command)

    def succeeds(self, *command: Word) -> bool:
        return self.docker.run(["docker", "exec", str(self), *command], check=False).returncode == 0

    def state(self) -> JsonObject:
        return json.loads(self.docker("inspect", "--format={{json .State}}", self))

    def log(self) -> str:
        """What the entry point wrote to standard error, then what the server wrote to standard output."""
        done = self.docker.run(["docker", "logs", str(self)])
        return done.stderr + done.stdout

    def address(self) -> str:
        """The published client port. It changes with every start."""
        return self.docker("port", self, "2181").splitlines()[0]

    def client(self) -> KazooClient:
        return self.docker.client(self.address())

    def wait_serving(self) -> None:
        """Waits until a client gets a session."""
        self.client().stop()

    def wait_probe(self, command: str) -> None:
        """Waits until a health check succeeds."""

        def succeeds() -> bool:
            assert self.state()["Running"], self.log()
            return self.succeeds("sh", "-c", command)

        eventually(command, succeeds, interval=POLL_INTERVAL)

    def wait_exit(self) -> int:
        """Declares that the container exits by itself, waits for that, and returns the status."""
        self.docker.declared_exits.add(self.id)
        return int(self.docker("wait", self))

    def four_letter(self, word: str) -> str:
        return self.exec("sh", "-c", f"echo {word} | nc localhost 2181")

    def mode(self) -> str | None:
        """The mode that zkServer.sh reports, or None."""
        found = re.search(r"^Mode: (.*)$", self.docker("exec", self, "zkServer.sh", "status", check=False), re.M)
        return found and found[1]

    def config(self) -> list[str]:
        return self.exec("cat", "/conf/zoo.cfg").splitlines()

    def save_log(self) -> None:
        with open(self.docker.sandbox.path / f"container-{self}.log", "w") as file:
            self.docker("logs", self, stdout=file, stderr=subprocess.STDOUT, check=False)

    def remove(self) -> None:
        self.save_log()
        self.docker("rm", "--force", "--volumes", self, check=False)
        self.removed = True

    def close(self) -> None:
        if not self.removed:
            self.remove()


def wait_modes(containers: Collection[Container], modes: Sequence[str] = ONE_LEADER) -> None:
    """Waits until the containers have these modes, in any order."""
    current = lambda: sorted(str(container.mode()) for container in containers)
    eventually(lambda: f"{modes}, not {current()}", lambda: current() == sorted(modes), interval=POLL_INTERVAL)


class Compose:
    """compose("up", "--detach") runs that command of docker-compose and returns its output."""

    def __init__(self, docker: Docker, file: Path, env: Variables | None = None) -> None:
        self.docker, self.env = docker, env
        self.command = ["docker-compose", f"--project-name=ferrokeeper{os.getpid()}", f"--file={file}"]
        docker.sandbox.on_close(self.close)

    def __call__(self, *arguments: Word, **options: Unpack[RunOptions]) -> str:
        return self.docker.run([*self.command, *arguments], env=self.env, **options).stdout.strip()

    def container(self, service: str) -> Container:
        return Container(self.docker, self("ps", "--quiet", service))

    def close(self) -> None:
        for id in self("ps", "--quiet", check=False).split():
            Container(self.docker, id).save_log()
        self("down", "--volumes", "--timeout=5", check=False)
