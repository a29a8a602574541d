"""`ferrokeeper trial` on one recording of a Java server: as it is, with planted differences, and damaged."""

import json
import random
import re
import shutil
import struct
import subprocess
import zlib
from types import SimpleNamespace

import pytest

from harness.needs import UNSHARE_MOUNTS
from harness.project import FERROKEEPER, SEED
from harness.server import MAIN_CLASS
from harness.wire import CHILDREN2, CREATE, DELETE, EXISTS, GET, MULTI, PING, SET, blob, create_body, text
from operations.trial import workload
from operations.trial.recording import answered, share_compared, tcpdump, trial
from operations.trial.workload import CHILDREN, GET_ACL, MULTI_READ, multi, number

pytestmark = [pytest.mark.java, pytest.mark.tcpdump, pytest.mark.xdist_group("trial")]

NOBODY = 65534
VALUE = b"top secret"
READ = text("/p") + b"\0"
WRITE = text("/p") + blob(VALUE) + number(-1)
# A request; the frame and the byte whose lowest bit is flipped; what the trial must say.
PLANTS = [
    (GET, READ, "response", 20, "the data of the response"),
    (MULTI_READ, multi((GET, READ)), "response", 29, "the data of the response"),
    (SET, WRITE, "request", -5, "the data of the transaction"),
    (GET, READ, "response", -1, "the pzxid of the response"),
    (EXISTS, READ, "response", 47, "the mtime of the response"),
    (SET, WRITE, "response", 51, "the version of the response"),
    (MULTI, multi((SET, WRITE)), "response", 32, "the czxid of the response"),
    (CHILDREN2, READ, "response", -9, "the num_children of the response"),
    (GET, text("/none") + b"\0", "response", 15, "NO_AUTH from ZooKeeper, NO_NODE from Ferrokeeper"),
    (DELETE, text("/none") + number(-1), "response", 15, "NO_AUTH from ZooKeeper, NO_NODE from Ferrokeeper"),
    (SET, WRITE, "request", -1, "OK from ZooKeeper, BAD_VERSION from Ferrokeeper"),
    (CREATE, create_body("/p/n", b"", 2), "response", -1, "the path of the response"),
    (CHILDREN, READ, "response", 24, "the list of znodes of the response"),
    (CHILDREN2, READ, "response", 25, "the list of znodes of the response"),
    (GET_ACL, text("/p"), "response", 23, "the ACL of the response"),
    (CREATE, create_body("/q", b"", 0), "request", 25, "the ACL of the transaction"),
    (GET, READ, "request", -1, "only Ferrokeeper sends this event"),
    (GET, text("/p") + b"\1", "request", -1, "only ZooKeeper sends this event"),
]


@pytest.fixture(scope="module")
def recorded(module_sandbox):
    server = module_sandbox.server({"forceSync": "no", "preAllocSize": 1024}, "java")
    plants = []
    random.seed(SEED)
    with tcpdump(module_sandbox, [server], "lo") as capture:
        connection = server.connect()
        workload.log_in(connection, "ann")
        connection.create("/p", VALUE)
        for op, body, side, at, what in PLANTS:
            request = struct.pack(">ii", connection.send(op, body), op) + body
            response = workload.response(connection)
            connection.send(SET, WRITE)
            changed = workload.response(connection)
            zxid = int.from_bytes((changed if "event" in what else response)[4:12])
            plants.append((request if side == "request" else response, at, zxid, what))
        connection.call(PING)
        # An expiry would add a transaction between two tests.
        connection.close()
        workload.run([server], 100)
    report = trial(module_sandbox, server.config, capture)
    return SimpleNamespace(server=server, config=server.config, capture=capture, plants=plants, report=report)


def test_everything_is_compared(recorded):
    assert recorded.report["differences"] == []
    for subject in ("responses", "digests"):
        assert share_compared(recorded.report["counts"][subject]) == 1
    assert share_compared(answered(recorded.report["counts"]["events"])) == 1
    assert any("-Xmx" in step for step in recorded.report["steps"]), "the JVM's flags are read"


def test_ready_needs_enough_compared_traffic_and_no_open_step(sandbox, recorded, packets, request):
    def steps(*captures):
        report = trial(sandbox, recorded.config, *captures)
        found = report["blockers"] + report["doubts"] + report["steps"]
        assert (report["verdict"] == "ready") == (not found)
        return found

    # The trial finds the JVM by the name of this file.
    original = recorded.config.read_text()
    request.addfinalizer(lambda: recorded.config.write_text(original))
    recorded.config.write_text(
        f"dataDir={recorded.server.data}\nclientPort={recorded.server.port}\nadmin.enableServer=false\n"
        "autopurge.purgeInterval=0\nmemory.limit=1g\nsnapshotSizeFactor=-1\ntickTime=2000\nmaxClientCnxns=0\n"
        "preAllocSize=1024\n"
    )
    assert steps(recorded.capture) == []
    assert ["no response could be compared" in step for step in steps()] == [True]
    with_gaps = save(sandbox, pcap(packet for packet in packets if packet[0] % 3))
    assert ["was not compared" in step for step in steps(with_gaps)] == [True]
    assert "To switch" not in sandbox.run([FERROKEEPER, "trial", recorded.config], check=False).stdout
    tls = "secureClientPort=1\nssl.keyStore.location=key.pem\nssl.clientAuth=none\n"
    recorded.config.write_text(recorded.config.read_text() + tls)
    assert any("TLS traffic" in step for step in steps(recorded.capture))


@pytest.mark.root
def test_flags_come_only_from_the_owner_of_the_data(sandbox, recorded):
    data = shutil.copytree(recorded.server.data, sandbox.path / "data")
    config = sandbox.path / "zoo.cfg"
    config.write_text(f"dataDir={data}\nclientPort={recorded.server.port}\n")
    # `yes` takes any arguments, and blocks on the full pipe.
    command = ["yes", "--", "-Xmx1g", MAIN_CLASS, config]
    sandbox.spawn(command, user=NOBODY, cwd="/", stdout=subprocess.PIPE).stdout.read(1)
    assert "-Xmx" not in str(trial(sandbox, config))
    shutil.chown(data / "version-2", NOBODY)
    assert "-Xmx" in str(trial(sandbox, config))


def flipped(data, at):
    data = bytearray(data)
    data[at] ^= 1
    return bytes(data)


def plant_digests(log, zxids):
    content, at = bytearray(log.read_bytes()), 16
    for zxid in range(1, max(zxids) + 1):
        end = at + 12 + int.from_bytes(content[at + 8 : at + 12])
        content[end - 1] ^= zxid in zxids
        content[at : at + 8] = zlib.adler32(content[at + 12 : end]).to_bytes(8)
        at = end + 1
    log.write_bytes(content)
    return [(hex(zxid), "the digest of the tree") for zxid in zxids]


def test_planted_differences_are_named_without_secrets(sandbox, recorded):
    data = shutil.copytree(recorded.server.data, sandbox.path / "data")
    config = sandbox.path / "zoo.cfg"
    config.write_text(f"dataDir={data}\nclientPort={recorded.server.port}\n{workload.PASSWORD}\n")
    expected = plant_digests(data / "version-2/log.1", [2, 4])
    content = recorded.capture.read_bytes()
    for frame, at, zxid, what in recorded.plants:
        content = content.replace(frame, flipped(frame, at), 1)
        expected.append((hex(zxid), what))
    report = trial(sandbox, config, save(sandbox, content))
    assert len(expected) == 20
    assert sorted((found["zxid"], found["what"]) for found in report["differences"]) == sorted(expected)
    assert VALUE.decode()[1:-1] not in str(report)
    assert workload.PASSWORD not in str(report)


def test_frequent_difference_does_not_crowd_out_a_later_one(sandbox, recorded):
    data = shutil.copytree(recorded.server.data, sandbox.path / "data")
    config = sandbox.path / "zoo.cfg"
    config.write_text(f"dataDir={data}\nclientPort={recorded.server.port}\n")
    digests = plant_digests(data / "version-2/log.1", [2, 4, 6, 8, 10, 12])
    frame, at, zxid, what = recorded.plants[-1]
    report = trial(sandbox, config, save(sandbox, recorded.capture.read_bytes().replace(frame, flipped(frame, at), 1)))
    assert report["kinds"] == {"the digest of the tree": 6, what: 1}
    assert [(found["zxid"], found["what"]) for found in report["differences"]] == [*digests[:5], (hex(zxid), what)]


@pytest.mark.strace
def test_changes_nothing(sandbox, recorded):
    zxid, log = recorded.server.zxid(), recorded.server.log()
    trace = sandbox.path / "trace"
    strace = ["strace", "-f", "-y", "-e", "trace=%file,%desc,setpriority", "-s", "0", "-o", trace]
    sandbox.run([*strace, FERROKEEPER, "trial", recorded.config, "--capture", recorded.capture])
    calls = [line for line in trace.read_text().splitlines() if str(recorded.server.directory) in line]
    harmless = r"openat\(.*O_RDONLY|(p?read(64|link)?|\w*stat\w*|f?access(at2?)?|getdents64|lseek|close)\("
    harmless += r"|fcntl\(.*F_GETFD|<\.\.\."
    assert any("log.1" in call for call in calls)
    assert [call for call in calls if "O_CREAT" in call or not re.match(rf"\d+ +({harmless})", call)] == []
    assert "setpriority(PRIO_PROCESS, 0, 19" in trace.read_text()
    assert recorded.server.zxid() == zxid, "no session"
    assert "Exception" not in recorded.server.log().removeprefix(log)


def test_stops_at_the_memory_limit(sandbox, recorded):
    done = sandbox.run([FERROKEEPER, "trial", recorded.config, "--memory", "1", "--for", "60s"], check=False)
    assert (done.returncode, done.stdout) == (1, "")
    assert "raise --memory" in done.stderr


@pytest.mark.root
def test_leaves_a_container_the_memory_that_java_uses(sandbox, recorded):
    cgroup = sandbox.directory("cgroup")
    (cgroup / "memory.max").write_text(str(1024 << 20))
    (cgroup / "memory.current").write_text(str(1020 << 20))
    container = ["unshare", "-m", "sh", "-c", 'mount --bind "$0" /sys/fs/cgroup && exec "$@"', cgroup]
    done = sandbox.run([*container, FERROKEEPER, "trial", recorded.config, "--for", "60s"], check=False)
    assert "needs more than 2 MiB" in done.stderr


# Copies the data directory $2 to a disk of 64 MiB at $1, and runs a command there. The log is first padded to $3 with
# zeros, as Java pads it.
ON_A_SMALL_DISK = """
mount --types tmpfs --options size=64m none "$1"
cp --recursive "$2"/. "$1"
fallocate --length "$3" "$1"/version-2/log.1
shift 3
exec "$@"
"""


@pytest.mark.mounts
@pytest.mark.parametrize(("log_mib", "may_purge"), [(1, False), (40, True)])
def test_warns_if_old_files_may_be_purged(sandbox, recorded, log_mib, may_purge):
    data, config = sandbox.directory("data"), sandbox.path / "zoo.cfg"
    config.write_text(f"dataDir={data}\nclientPort={recorded.server.port}\n")
    disk = [*UNSHARE_MOUNTS, "sh", "-ec", ON_A_SMALL_DISK, "sh", data, recorded.server.data, f"{log_mib}M"]
    done = sandbox.run([*disk, FERROKEEPER, "trial", config, "--output", "json"], check=False)
    steps = json.loads(done.stdout)["steps"]
    assert any("may purge the oldest" in step for step in steps) == may_purge, steps


# -- other shapes of the capture --


@pytest.fixture
def packets(recorded):
    """The Ethernet frames, each with its number as the time in microseconds."""
    content, at, frames = recorded.capture.read_bytes(), 24, []
    while at < len(content):
        (length,) = struct.unpack_from("=I", content, at + 8)
        frames.append(content[at + 16 : at + 16 + length])
        at += 16 + length
    return list(enumerate(frames))


def pcap(packets, link=1):
    records = (struct.pack("<4I", 0, time, len(frame), len(frame)) + frame for time, frame in packets)
    return struct.pack("<IHH4I", 0xA1B2C3D4, 2, 4, 0, 0, 1 << 18, link) + b"".join(records)


def pcapng(packets):
    def block(kind, body):
        body += bytes(-len(body) % 4)
        return struct.pack("<II", kind, len(body) + 12) + body + struct.pack("<I", len(body) + 12)

    head = block(0x0A0D0D0A, struct.pack("<IHHq", 0x1A2B3C4D, 1, 0, -1)) + block(1, struct.pack("<II", 1, 0))
    return head + b"".join(block(6, struct.pack("<5I", 0, 0, t, len(f), len(f)) + f) for t, f in packets)


def cooked_ipv6(frame):
    header = struct.pack(">IHBB", 6 << 28, len(frame) - 34, frame[23], 64) + (1).to_bytes(16) * 2
    return bytes(14) + b"\x86\xdd" + header + frame[34:]


def save(sandbox, content):
    file = sandbox.directory("edited") / "zk.pcap"
    file.write_bytes(content)
    return file


COMPLETE = {
    "pcapng": lambda packets: [pcapng(packets)],
    "cooked-ipv6": lambda packets: [pcap(((time, cooked_ipv6(frame)) for time, frame in packets), link=113)],
    "rotated": lambda packets: [pcap(packets[600:]), pcap(packets[:300]), pcap(packets[300:600])],
    "two-machines": lambda packets: [pcap(packets), pcapng((time + 20, frame) for time, frame in packets[:-50])],
    "repeated": lambda packets: [pcap(sorted(packets * 2))],
}
INCOMPLETE = {
    "late-start": lambda packets: pcap(packets[len(packets) // 2 :]),
    "gaps": lambda packets: pcap(packet for packet in packets if random.Random(packet[0]).random() > 0.02),
    "short-snaplen": lambda packets: pcap((time, frame[:200]) for time, frame in packets),
    "cut-off": lambda packets: pcap(packets[: len(packets) // 2])[:-9],
}
BROKEN = {
    "not a pcap": lambda _: b"dataDir=/var/lib/zookeeper\nclientPort=2181\n",
    "link type 105": lambda packets: pcap(packets, link=105),
    "damaged at byte": lambda packets: pcap(packets[:9]) + b"\x7f" * 99,
    "damaged at byte 24": lambda _: pcap([]) + bytes(4096),
    "is damaged": lambda packets: pcap(packets[:9]) + struct.pack("<4I", 9, 0, 500_000, 500_000) + bytes(99),
}


@pytest.mark.parametrize("shape", COMPLETE)
def test_complete_capture_gives_the_same_counts(sandbox, recorded, packets, shape):
    files = [save(sandbox, content) for content in COMPLETE[shape](packets)]
    assert trial(sandbox, recorded.config, *files)["counts"] == recorded.report["counts"]


def test_file_that_is_given_twice_counts_once(sandbox, recorded):
    assert trial(sandbox, recorded.config, recorded.capture, recorded.capture)["counts"] == recorded.report["counts"]


@pytest.mark.parametrize("shape", INCOMPLETE)
def test_incomplete_capture_compares_less_and_invents_nothing(sandbox, recorded, packets, shape):
    report = trial(sandbox, recorded.config, save(sandbox, INCOMPLETE[shape](packets)))
    assert (report["differences"], report["deliberate"]) == ([], {})
    assert 100 < report["counts"]["responses"]["equal"] < recorded.report["counts"]["responses"]["equal"]


def test_tls_is_counted_and_not_compared(sandbox, recorded):
    start = number(45) + bytes(12)  # of each handshake
    content = recorded.capture.read_bytes().replace(start, b"\x16\x03" + start[2:])
    report = trial(sandbox, recorded.config, save(sandbox, content))
    assert report["counts"]["connections"]["unchecked"] == {"TLS": 3}
    assert any("no response could be compared" in doubt for doubt in report["doubts"])


@pytest.mark.parametrize("message", BROKEN)
def test_broken_capture_is_an_error(sandbox, recorded, packets, message):
    file = save(sandbox, BROKEN[message](packets))
    done = sandbox.run([FERROKEEPER, "trial", recorded.config, "--capture", file], check=False)
    assert (done.returncode, done.stdout) == (2, "")
    assert re.search(f"{file}: .*{message}", done.stderr)
