"""A server process of either implementation: configure, start, signal, query. Every test starts its servers here."""

import contextlib
import functools
import http.client
import json
import os
import re
import shutil
import signal
import socket
import ssl
import struct
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self, Unpack

from harness import java, wire
from harness.crashes import EXIT_IS_JUDGED, crash_log, first_panic, is_fatal, may_follow
from harness.needs import UNSHARE_MOUNTS
from harness.ports import free_port
from harness.preload import preload_library
from harness.project import FERROKEEPER, KIND, cached
from harness.session import Session
from harness.types import Json, Process, Settings, StrPath, Word, required
from harness.waiting import PATIENCE, eventually
from harness.wire import Address

KINDS = ("ferrokeeper", *java.VERSIONS, "debian")
MAIN_CLASS = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
SUPER_PASSWORD = "super:test"
SUPER_DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="
EXIT_DISK_FAILED = 10

SELECTOR_THREADS = 3  # also on two cores

COMMON_SETTINGS: Settings = {
    "admin.enableServer": "false",
    "4lw.commands.whitelist": "*",
    "maxClientCnxns": 0,
    "nio.numSelectorThreads": SELECTOR_THREADS,
}


def four_letter(address: Address, word: str, patience: float = 5) -> str | None:
    """The response to a four-letter command, or None if nobody responds. A number is a port of 127.0.0.1."""
    chunks = []
    try:
        with socket.create_connection(wire.address_of(address), patience) as connection:
            connection.sendall(word.encode())
            with contextlib.suppress(ConnectionResetError):
                while chunk := connection.recv(65536):
                    chunks.append(chunk)
                    # Early in its startup, Java fails to close the connection after this response.
                    if chunk.endswith(b"not currently serving requests\n"):
                        break
    except OSError:
        return None
    return b"".join(chunks).decode(errors="replace")


def server_command(
    kind: str,
    config: StrPath,
    flags: Sequence[str] = (),
    jvm: Sequence[str] = java.TEST_JVM,
    classpath: str | None = None,
    binary: StrPath = FERROKEEPER,
) -> list[StrPath]:
    """The command line of a server on the file `config`. Both implementations take -D options as `flags`."""
    if kind not in KINDS:
        raise ValueError(f"no such kind of server: {kind}; there are {', '.join(KINDS)}")
    if kind == "ferrokeeper":
        return [binary, *flags, "server", str(config)]
    logging = java.logging_flag(Path(config).parent)
    classpath = classpath or java.classpath(kind)
    if jvm == java.TEST_JVM and kind != "debian" and classpath == java.classpath(kind):
        jvm = (*jvm, f"-XX:SharedArchiveFile={class_archive(kind)}")
    return ["java", *jvm, logging, *flags, "-cp", classpath, MAIN_CLASS, str(config)]


@functools.cache
def class_archive(kind: str, admin: bool = False) -> Path:
    """The classes that a Java server loads, parsed and verified once. The tests start hundreds of such servers.

    The archive fits each class path that begins with `java.classpath(kind, admin)`.
    """
    classpath = java.classpath(kind, admin)

    def record(directory: Path) -> None:
        settings: Settings = {"server.1": f"127.0.0.1:{free_port()}:{free_port()}", "standaloneEnabled": "false"}
        jvm = (*java.TEST_JVM, f"-XX:ArchiveClassesAtExit={directory / 'classes.jsa'}")
        settings |= {"initLimit": 10, "syncLimit": 10}
        server = Server(directory / "server", kind, settings, admin=admin, jvm=jvm, classpath=classpath)
        server.data.mkdir()
        (server.data / "myid").write_text("1")
        try:
            server.start()
            server.connect().create("/a")
        finally:
            server.stop()
        shutil.rmtree(server.directory)

    return cached(f"classes-{kind}{'-admin' * admin}", (classpath, java.jdk_version()), record) / "classes.jsa"


def disk_library() -> Path:
    """The library that makes fsync slow or fail."""
    return preload_library("disk")


class HttpResponse(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def json(self) -> Json:
        return json.loads(self.body)


class Server:
    """A standalone server. Its directory and ports stay while its process, kind and settings change.

    settings    keys of zoo.cfg beyond the defaults; the value None removes a key
    flags       -D options
    env         additional environment variables
    admin       switches the AdminServer on, at `admin_port`
    memory_mib  the size of the machine that the server sees; nothing enforces it; needs the marker `mounts`
    cores       the number of cores that the server sees; the server then chooses the number of its threads
    jvm         options of the JVM, and `classpath`, for a Java server
    stand_in    a link named java, through which Ferrokeeper is started
    """

    def __init__(
        self,
        directory: StrPath,
        kind: str = KIND,
        settings: Settings | None = None,
        *,
        flags: Sequence[str] = (),
        env: Mapping[str, StrPath] | None = None,
        admin: bool = False,
        port: int | None = None,
        memory_mib: int | None = None,
        cores: int | None = None,
        jvm: Sequence[str] = java.TEST_JVM,
        classpath: str | None = None,
        stand_in: Path | None = None,
    ) -> None:
        self.directory = Path(directory)
        self.directory.mkdir(parents=True, exist_ok=True)
        self.data = self.directory / "data"
        self.config = self.directory / "zoo.cfg"
        self.disk_faults = self.directory / "disk-faults"
        self.kind, self.settings, self.flags, self.env = kind, dict(settings or {}), list(flags), dict(env or {})
        self.memory_mib, self.jvm, self.classpath, self.stand_in = memory_mib, jvm, classpath, stand_in
        self.cores = cores
        self.binary: StrPath = FERROKEEPER  # A test may choose another release for the next start.
        self.port = port or free_port()
        self.admin_port = free_port() if admin else None
        self.process: Process | None = None
        self.paused = False
        self.runs = 0
        self.may_exit = False  # A test sets this to declare that the server may exit with an error, at any time.

    def __str__(self) -> str:
        return f"{self.directory.name} ({self.kind}, client port {self.port})"

    # -- files --

    def default_settings(self) -> Settings:
        return {"clientPort": self.port, "clientPortAddress": "127.0.0.1", "tickTime": 2000}

    def configure(self) -> None:
        """Writes zoo.cfg. `start` does that only if the file is missing, because servers rewrite the file."""
        settings: Settings = {"dataDir": self.data, **COMMON_SETTINGS, **self.default_settings()}
        if self.cores:
            del settings["nio.numSelectorThreads"]
        if self.admin_port:
            settings |= {
                "admin.enableServer": "true",
                "admin.serverAddress": "127.0.0.1",
                "admin.serverPort": self.admin_port,
                "admin.rateLimiterIntervalInMS": 1,
            }
        settings |= self.settings
        self.config.write_text("".join(f"{key}={value}\n" for key, value in settings.items() if value is not None))

    def edit(self, settings: Settings) -> None:
        """Changes these keys in the existing zoo.cfg, atomically. The value None removes a key."""
        self.settings |= settings
        lines = [line for line in self.config.read_text().splitlines() if line.partition("=")[0] not in settings]
        lines += [f"{key}={value}" for key, value in settings.items() if value is not None]
        self.write("edited.cfg", "\n".join(lines) + "\n").replace(self.config)

    def port_setting(self, key: str) -> int:
        """The port that a key of `settings` names, such as secureClientPort."""
        return int(str(self.settings[key]))

    def write(self, name: str, text: str) -> Path:
        """Writes a file into the server's directory, and returns its path."""
        path = self.directory / name
        path.write_text(text)
        return path

    def wipe(self) -> None:
        """Deletes the data of the stopped server."""
        assert self.process is None, f"{self} is running"
        shutil.rmtree(self.data)
        self.data.mkdir()

    def on_disk(self, marker: bytes) -> bool:
        """Whether a file of the data directory contains these bytes."""
        for path in self.data.rglob("*"):
            # Logs are preallocated: all but the first megabytes are zeros.
            with contextlib.suppress(OSError), open(path, "rb") as file:
                if marker in file.read(8 << 20):
                    return True
        return False

    @property
    def data_log(self) -> Path:
        """The directory for the transaction logs: dataLogDir if that is set, or else `data`."""
        return Path(str((self.default_settings() | self.settings).get("dataLogDir") or self.data))

    def logged_zxid(self) -> int:
        """How far Ferrokeeper's log reaches at least. The commit mark comes later; only its first write is synced."""
        marks = (self.data_log / "ferrokeeper/log/ack-mark", self.data / "ferrokeeper/state/commit-mark")
        return max((int.from_bytes(mark.read_bytes()[:8], "big") for mark in marks if mark.is_file()), default=0)

    def wait_logged(self) -> None:
        """Waits until a serving Ferrokeeper member has logged what it has applied, which a response does not prove."""
        if self.kind == "ferrokeeper" and self.mode() != "standalone":
            zxid = self.zxid()
            if zxid % 2**32:  # The start of an epoch is no transaction.
                eventually(f"{self} to log {zxid:#x}", lambda: self.logged_zxid() >= zxid)

    def wait_log_stalled(self) -> None:
        """Waits until one write to Ferrokeeper's log has taken over a second."""
        eventually(
            f"the log of {self} to stall", lambda: json.loads(required(self.four_letter("rprt")))["log_wait_ms"] > 1000
        )

    def set_disk_faults(self, slow_ms: int = 0, error: int = 0) -> None:
        """Delays or fails every fsync from now on. The first call must come before `start`."""
        with open(self.disk_faults, "r+b" if self.disk_faults.exists() else "wb") as file:
            file.write(struct.pack("=II", slow_ms, error))

    @property
    def log_path(self) -> Path:
        return self.directory / f"run{self.runs}.log"

    def log(self) -> str:
        """The output of the latest process, with the lines that Ferrokeeper had queued at the time of the call."""
        if self.kind == "ferrokeeper" and self.running():
            eventually(f"{self} to write its log", lambda: not self.thread_states("text-log") & {"R", "D"})
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def log_tail(self, lines: int = 25) -> str:
        return "\n".join(self.log().splitlines()[-lines:])

    def wait_log(self, text: str) -> None:
        eventually(lambda: f"{text!r} in the log of {self}", lambda: text in self.log())

    # -- process --

    def command(self) -> list[StrPath]:
        classpath = self.classpath
        if self.kind != "ferrokeeper" and not classpath:
            classpath = java.classpath(self.kind, admin=self.admin_port is not None)
        command = server_command(self.kind, self.config, self.flags, self.jvm, classpath, self.binary)
        if self.stand_in and self.kind == "ferrokeeper":
            command = [self.stand_in, *self.flags, MAIN_CLASS, self.config]
        if self.cores:
            preload = 'export LD_PRELOAD="$LD_PRELOAD $0" && exec "$@"'
            command = ["env", f"APPARENT_CORES={self.cores}", "sh", "-c", preload, preload_library("cores"), *command]
        if self.disk_faults.exists():
            libraries = f"{disk_library()} {self.env.get('LD_PRELOAD', '')}"
            command = ["env", f"LD_PRELOAD={libraries}", f"FAULT_DISK={self.disk_faults}", *command]
        if self.memory_mib:
            lines = (f"{key}: {self.memory_mib << 10} kB\n" for key in ("MemTotal", "MemFree", "MemAvailable"))
            meminfo = self.write("meminfo", "".join(lines))
            command = [*UNSHARE_MOUNTS, "sh", "-c", 'mount --bind "$0" /proc/meminfo && exec "$@"', meminfo, *command]
        return command

    def spawn(self) -> Self:
        """Starts the process, and does not wait."""
        assert not self.running(), f"{self} is running"
        self.reap_undeclared_exit()
        if not self.config.exists():
            self.configure()
        command = self.command()
        environment = os.environ | EXIT_IS_JUDGED | self.env
        self.runs += 1
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.directory, env=environment
            )
        return self

    def start(self) -> Self:
        """Starts the process, and waits until the server serves."""
        return self.spawn().wait_serving()

    def wait_serving(self) -> Self:
        def serves() -> bool | None:
            self.must_run()
            with contextlib.suppress(OSError):
                if self.admin_port:
                    return self.http("GET", "/commands/ruok").json()["error"] is None
                return self.mode() is not None

        eventually(lambda: f"{self} to serve", serves)
        return self

    def wait_first_snapshot(self) -> Self:
        """Waits for the snapshot and the checkpoint that follow a start, so that later writes are only in the log.

        Ferrokeeper writes them only if its log had transactions beyond the newest snapshot.
        """
        self.wait_log("Snapshot taken")
        return self

    @property
    def pid(self) -> int:
        return required(self.process).pid

    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def must_run(self) -> None:
        """Fails if the process has exited."""
        assert self.running(), f"{self} exited with status {required(self.process).returncode}:\n{self.log_tail()}"

    def wait_exit(self) -> int:
        """Declares that the process exits by itself, waits for that, and returns the status."""
        return self.reap(lambda status: not is_fatal(status))

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int | None:
        """Ends the process, if there is one, and returns its status."""
        if not self.running():
            return self.reap_undeclared_exit()
        required(self.process).send_signal(how)
        if self.paused:
            required(self.process).send_signal(signal.SIGCONT)
        return self.reap(lambda status: may_follow(status, how))

    def reap_undeclared_exit(self) -> int | None:
        return self.reap(lambda _: False) if self.process else None

    def reap(self, is_declared: Callable[[int], bool]) -> int:
        """Waits for the process, and returns its status. An undeclared end fails the test: see crashes.py."""
        process, self.process, self.paused = required(self.process), None, False
        try:
            status = process.wait(PATIENCE)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            raise AssertionError(f"{self} did not exit within {PATIENCE} s") from None
        is_allowed = is_declared(status) or (self.may_exit and 0 < status < 128)
        # A kill may have come between a panic and its abort, and the log may be gone before the sandbox closes.
        if self.kind == "ferrokeeper" and (not is_allowed or first_panic(self.log_path)):
            crash_log().record(f"{self} exited with status {status}: see {self.log_path}")
        return status

    def kill(self) -> int | None:
        return self.stop(signal.SIGKILL)

    def reload(self, settings: Settings | None = None) -> str:
        """Changes these keys in zoo.cfg, sends SIGHUP, and returns the outcome from the log."""
        if settings:
            self.edit(settings)
        outcomes = lambda: re.findall("SIGHUP: ((?:the settings|no setting) .*)", self.log())
        before = len(outcomes())
        required(self.process).send_signal(signal.SIGHUP)
        return eventually(f"{self} to reload", lambda: outcomes()[before:])[0]

    def pause(self) -> None:
        """Sends SIGSTOP, and waits until every thread has stopped."""
        required(self.process).send_signal(signal.SIGSTOP)
        self.paused = True
        eventually(f"{self} to stop", lambda: self.thread_states() <= {"T"})

    def resume(self) -> None:
        required(self.process).send_signal(signal.SIGCONT)
        self.paused = False

    def thread_states(self, name: str = "") -> set[str]:
        """The scheduler's states of the threads whose name ends like this."""
        states = set()
        for task in Path(f"/proc/{self.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has just exited.
                head, _, fields = (task / "stat").read_text().rpartition(")")
                if head.endswith(name):
                    states.add(fields.split()[0])
        return states

    def client_threads(self) -> int:
        """Counts the threads of Ferrokeeper that serve clients."""
        # A thread names itself when it first runs, and connections go to the threads in turn.
        for _ in range(64):
            assert self.four_letter("ruok") == "imok"
        names = []
        for task in Path(f"/proc/{self.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has just exited.
                names.append((task / "comm").read_text())
        return len({name for name in names if name.startswith("net-")})

    def memory_kib(self, peak: bool = False) -> int:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.partition("VmHWM:" if peak else "VmRSS:")[2].split()[0])

    # -- queries --

    @property
    def address(self) -> Address:
        """Where clients connect: a port of 127.0.0.1, or a host and a port."""
        return self.port

    @property
    def connect_string(self) -> str:
        return "{}:{}".format(*wire.address_of(self.address))

    def connect(self, timeout_ms: int = 30_000, **options: Unpack[wire.ConnectOptions]) -> wire.Connection:
        """One connection, on which a test sees every byte."""
        return wire.Connection(self.address, timeout_ms, **options)

    def session(self, timeout_ms: int = 30_000, **options: Any) -> Session:
        """A session that reconnects. It connects at its first request."""
        return Session(lambda: [self.address], timeout_ms, **options)

    def four_letter(self, word: str) -> str | None:
        """The response to a four-letter command, or None."""
        return four_letter(self.address, word, PATIENCE)

    def status(self) -> dict[str, str]:
        """The lines of srvr as a dictionary; empty unless the server serves."""
        response = "" if self.paused else self.four_letter("srvr") or ""
        if "Mode: " not in response:
            return {}
        return dict(line.split(": ", 1) for line in response.splitlines() if ": " in line)

    def mode(self) -> str | None:
        """standalone, leader, follower, observer, read-only, or None."""
        return self.status().get("Mode")

    def zxid(self) -> int:
        return int(self.status().get("Zxid", "-1"), 16)

    def alarms(self) -> dict[str, str]:
        """The texts of Ferrokeeper's alarms by name. Alarms of one name share a text, with a line each."""
        alarms = {}
        for line in (self.four_letter("alrm") or "").splitlines():
            if line.startswith("Alarm: "):
                _, head, text = line.split(": ", 2)
                name = head.split()[0]
                alarms[name] = f"{alarms[name]}\n{text}" if name in alarms else text
        return alarms

    def wait_alarm(self, name: str) -> str:
        """Waits until the alarm is raised, and returns the text."""
        return eventually(lambda: f"the alarm {name} of {self}", lambda: self.alarms().get(name))

    def mntr(self) -> dict[str, str]:
        """The metrics of mntr, without the prefix zk_."""
        pairs = (line.split("\t", 1) for line in (self.four_letter("mntr") or "").splitlines() if "\t" in line)
        return {key.removeprefix("zk_"): value for key, value in pairs}

    def http(
        self,
        method: str,
        path: str,
        body: bytes | Iterable[bytes] | None = None,
        headers: dict[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> HttpResponse:
        """One request to the AdminServer; over HTTPS if `tls` is an SSLContext."""
        if tls:
            connection = http.client.HTTPSConnection("127.0.0.1", self.admin_port, timeout=PATIENCE, context=tls)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.admin_port, timeout=PATIENCE)
        with contextlib.closing(connection):
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            return HttpResponse(response.status, response.headers, response.read())


def without_progress(stderr: str) -> str:
    """Drops the progress reports, which a tool prints whenever the machine is slow."""
    return "".join(line for line in stderr.splitlines(keepends=True) if not line.startswith("progress: "))


def ferrokeeper(*arguments: Word, **options: Any) -> str:
    """Runs a command of the binary, which must succeed and print only progress to stderr. Returns its output."""
    command = [FERROKEEPER, *map(str, arguments)]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, **options)
    if is_fatal(done.returncode):
        crash_log().record(f"{' '.join(command)} exited with status {done.returncode}: {done.stderr}")
    errors = without_progress(done.stderr)
    assert (done.returncode, errors) == (0, ""), f"{' '.join(command)}: {done.stdout}{done.stderr}"
    return done.stdout
