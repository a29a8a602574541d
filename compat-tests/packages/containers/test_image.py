"""The image as a replacement for the official ZooKeeper image, Bitnami's and Confluent's.

Covers their variables, volumes and users, and docker/compose.yaml.
"""

import contextlib
import json
import re

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NodeExistsError
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.protocol.states import KazooState

from harness.project import ROOT
from harness.server import SUPER_DIGEST
from harness.waiting import PATIENCE, eventually
from operations.handbook.pages import HANDBOOK, blocks
from packages.docker import LONG_FAILURE_TIMEOUT, POLL_INTERVAL, Compose, wait_modes

pytestmark = [pytest.mark.release, pytest.mark.docker, pytest.mark.slow, pytest.mark.xdist_group("docker")]

HOSTS = ("zoo1", "zoo2", "zoo3")


@pytest.mark.extended
def test_standalone_without_variables(docker, image):
    container = docker.start(image)
    zk = container.client()
    zk.create("/kept", b"value")
    zk.stop()
    assert container.mode() == "standalone"
    pid, user, program, *_ = container.exec("ps", "-o", "pid,user,args").splitlines()[1].split()
    assert (pid, user[:8], program) == ("1", "zookeepe", "/usr/bin/ferrokeeper")  # ps truncates the user's name.
    # Test tools wait for this line.
    line = "binding to port 0.0.0.0/0.0.0.0:2181\n"
    eventually("the port in the log", lambda: line in container.log(), interval=POLL_INTERVAL)
    eventually("the health check", lambda: container.state()["Health"]["Status"] == "healthy", interval=POLL_INTERVAL)

    docker("stop", container)
    assert container.state()["ExitCode"] == 0
    docker("start", container)
    assert container.client().get("/kept")[0] == b"value"


@pytest.mark.parametrize("options", ["--read-only", "--cap-drop=ALL", "--user=1000 --read-only --cap-drop=ALL"])
def test_restricted_container(docker, image, options):
    container = docker.start(image, *options.split())
    container.wait_probe("zkServer.sh status")
    container.exec("zkCli.sh", "create", "/a")
    docker("restart", container)
    container.wait_probe("zkCli.sh stat /a")
    assert "create /a" in container.exec("ferrokeeper", "history", "/a")


def test_lines_that_testcontainers_waits_for(docker, image):
    container = docker.start(image, env={"ALLOW_ANONYMOUS_LOGIN": "yes"})
    lines = r"(?s)Started AdminServer.*PrepRequestProcessor \(sid:0\) started"
    eventually("the lines on stdout", lambda: re.search(lines, docker("logs", container)), interval=POLL_INTERVAL)
    assert container.mode() == "standalone"


def test_health_checks_of_confluent(sandbox, docker, image):
    jaas = sandbox.path / "jaas.conf"
    jaas.write_text('Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_kafka="secret"; };')
    provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
    variables = {
        "ZOOKEEPER_CLIENT_PORT": 2181,
        "ZOOKEEPER_AUTH_PROVIDER_1": provider,
        "ZOOKEEPER_REQUIRE_CLIENT_AUTH_SCHEME": "sasl",
        "KAFKA_OPTS": "-Djava.security.auth.login.config=/jaas.conf",
    }
    # Many compose files have this volume, although Confluent's image writes nothing to it.
    parent = f"--volume={sandbox.directory('parent')}:/var/lib/zookeeper"
    container = docker.start(image, f"--volume={jaas}:/jaas.conf:ro", parent, env=variables)
    container.wait_probe("cub zk-ready localhost:2181 5")
    assert not container.succeeds("cub", "zk-ready", "localhost:2182", "1")
    assert container.exec("zookeeper-shell", "localhost:2181", "ls", "/").endswith("[zookeeper]")
    assert not container.succeeds("zookeeper-shell", "localhost:2181", "ls", "/missing")
    assert f"authProvider.1={provider}" in container.config()


def test_mounted_health_check(sandbox, docker, image):
    script = sandbox.path / "check"
    script.write_text('#!/usr/bin/env bash\nnc localhost "$1" -z && echo srvr | nc -4 -w 60 localhost "$1"\n')
    script.chmod(0o755)
    container = docker.start(image, f"--volume={script}:/check:ro")
    container.wait_probe("/check 2181 | grep standalone")
    assert not container.succeeds("nc", "localhost", "2182", "-z")


def test_gssapi_library_loads(docker, image):
    preload = "--env=LD_PRELOAD=libgssapi_krb5.so.2"
    maps = docker("run", "--rm", preload, "--entrypoint=bash", image, "-c", 'echo "$(</proc/$$/maps)"')
    assert "/libgssapi_krb5.so.2" in maps


@pytest.mark.extended
def test_variables_of_the_official_image(docker, image):
    variables = {
        "ZOO_TICK_TIME": "1500",
        "ZOO_INIT_LIMIT": "7",
        "ZOO_SYNC_LIMIT": "3",
        "ZOO_MAX_CLIENT_CNXNS": "11",
        "ZOO_STANDALONE_ENABLED": "true",
        "ZOO_ADMINSERVER_ENABLED": "false",
        "ZOO_AUTOPURGE_PURGEINTERVAL": "1",
        "ZOO_AUTOPURGE_SNAPRETAINCOUNT": "4",
        "ZOO_4LW_COMMANDS_WHITELIST": "srvr,conf",
        "ZOO_MY_ID": "5",
        "ZOO_CFG_EXTRA": "minSessionTimeout=4000 maxSessionTimeout=50000",
        "ZOO_SERVERS": "server.5=localhost:2888:3888;2181",
    }
    container = docker.start(image, env=variables)
    container.wait_serving()
    assert set(container.config()) == {
        "dataDir=/data",
        "dataLogDir=/datalog",
        "tickTime=1500",
        "initLimit=7",
        "syncLimit=3",
        "maxClientCnxns=11",
        "standaloneEnabled=true",
        "admin.enableServer=false",
        "autopurge.purgeInterval=1",
        "autopurge.snapRetainCount=4",
        "4lw.commands.whitelist=srvr,conf",
        "minSessionTimeout=4000",
        "maxSessionTimeout=50000",
        "server.5=localhost:2888:3888;2181",
    }
    assert container.exec("cat", "/data/myid") == "5"
    in_effect = set(container.four_letter("conf").splitlines())
    assert in_effect >= {"tickTime=1500", "maxClientCnxns=11", "minSessionTimeout=4000", "maxSessionTimeout=50000"}


def test_empty_variable_counts_as_unset(docker, image):
    container = docker.start(image, env={"ZOO_SERVERS": "", "ZOO_TICK_TIME": ""})
    container.wait_serving()
    assert "server.1=localhost:2888:3888;2181" in container.config()


def test_custom_directories(docker, image):
    variables = {"ZOO_DATA_DIR": "/d", "ZOO_DATA_LOG_DIR": "/l", "ZOO_CONF_DIR": "/c", "ZOOCFGDIR": "/c"}
    container = docker.start(image, *(f"--tmpfs={path}:uid=1000" for path in ("/d", "/l", "/c")), env=variables)
    container.wait_serving()
    assert container.exec("ls", "/d/ferrokeeper", "/l/ferrokeeper")


def test_mounted_zoo_cfg(sandbox, docker, image):
    config = sandbox.path / "zoo.cfg"
    config.write_text("dataDir=/data\nclientPort=2181\ntickTime=1234\n")
    container = docker.start(image, f"--volume={config}:/conf/zoo.cfg:ro")
    container.wait_serving()
    assert container.config() == ["dataDir=/data", "clientPort=2181", "tickTime=1234"]


def test_configuration_error_names_the_line(docker, image):
    container = docker.start(image, env={"ZOO_CFG_EXTRA": "initLimit=many"})
    assert container.wait_exit() == 2
    log = container.log()
    assert "initLimit" in log
    assert "/conf/zoo.cfg:" in log


@pytest.mark.parametrize(
    "variables, message",
    [
        ("ALLOW_ANONYMOUS_LOGIN=no", "ALLOW_ANONYMOUS_LOGIN=no needs ZOO_ENABLE_AUTH=yes"),
        ("ZOO_ENABLE_AUTH=yes", "ZOO_SERVER_USERS names nobody"),
        ("ZOO_ENABLE_AUTH=yes ZOO_SERVER_USERS=a,b ZOO_SERVER_PASSWORDS=a", "not of the same length"),
        ("ZOO_TLS_CLIENT_ENABLED=yes", "ZOO_TLS_CLIENT_ENABLED is unknown here"),
        ("ZOOKEEPER_CLIENT_PORT=2181 ZOOKEEPER_SSL_AUTHORITY=x", "ZOOKEEPER_SSL_AUTHORITY is unknown here"),
        ("ZOO_SERVER_PASSWORDS_FILE=/nowhere", "ZOO_SERVER_PASSWORDS_FILE names a file that cannot be read"),
    ],
    ids=["no-auth", "no-users", "missing-password", "unknown-tls", "unknown-ssl", "missing-file"],
)
def test_bad_security_variable_prevents_the_start(docker, image, variables, message):
    container = docker.start(image, *(f"--env={variable}" for variable in variables.split()))
    assert container.wait_exit() == 2
    assert message in container.log()


def fill_with_java(docker, data, logs):
    """A Java server creates /from-java with 50 children, and is killed. Returns the Stat of /from-java."""
    server = docker.sandbox.server({"dataDir": data, "dataLogDir": logs}, "java")
    zk = docker.client(server.connect_string)
    for i in range(50):
        zk.create(f"/from-java/{i}", str(i).encode(), makepath=True)
    stat = zk.exists("/from-java")
    zk.stop()
    server.kill()
    return stat


def assert_continues_from_java(docker, container, stat):
    zk = container.client()
    assert sorted(map(int, zk.get_children("/from-java"))) == list(range(50))
    assert zk.exists("/from-java") == stat
    zk.create("/from-java/new")
    zk.stop()
    docker("restart", container)
    zk = container.client()
    assert zk.exists("/from-java/new"), "the restart went back to Java's last write"
    zk.stop()


@pytest.mark.java
@pytest.mark.root
def test_volumes_of_the_official_image(sandbox, docker, image):
    data, logs = sandbox.directory("data"), sandbox.directory("logs")
    stat = fill_with_java(docker, data, logs)
    container = docker.start(image, f"--volume={data}:/data", f"--volume={logs}:/datalog")
    assert_continues_from_java(docker, container, stat)


@pytest.mark.java
@pytest.mark.root
def test_volume_and_variables_of_bitnami(sandbox, docker, image):
    volume = sandbox.directory("volume")
    mount = f"--volume={volume}:/bitnami/zookeeper"
    stat = fill_with_java(docker, volume / "data", volume / "data")
    sandbox.run(["chown", "-R", "1001:0", volume])

    powerless = docker.start(image, mount, "--cap-drop=ALL")
    assert powerless.wait_exit() == 2
    assert "set its user to 1001:0" in powerless.log()

    # As in a compose file.
    limit = sandbox.path / "limit"
    limit.write_text("70\n")
    variables = {
        "ALLOW_ANONYMOUS_LOGIN": "yes",
        "ZOO_PORT_NUMBER": "2181",
        "ZOO_SERVER_ID": "1",
        "ZOO_HEAP_SIZE": "512",
        "ZOO_AUTOPURGE_INTERVAL": "1",
        "ZOO_LISTEN_ALLIPS_ENABLED": "yes",
        "ZOO_SERVERS": "only:2888:3888",
        "ZOO_CFG_jute_maxbuffer": "2000000",
        "ZOO_MAX_CLIENT_CNXNS_FILE": "/limit",
        "ZOO_CFG_DigestAuthenticationProvider_superDigest": SUPER_DIGEST,
    }
    container = docker.start(image, mount, f"--volume={limit}:/limit:ro", env=variables)
    assert_continues_from_java(docker, container, stat)
    assert set(container.config()) == {
        "4lw.commands.whitelist=srvr, mntr",
        "admin.enableServer=true",
        "admin.serverAddress=0.0.0.0",
        "autopurge.purgeInterval=1",
        "clientPort=2181",
        "dataDir=/bitnami/zookeeper/data",
        "dataLogDir=/bitnami/zookeeper/data",
        "initLimit=10",
        "jute.maxbuffer=2000000",
        "maxClientCnxns=70",
        "quorumListenOnAllIPs=true",
        "syncLimit=5",
        "tickTime=2000",
        f"DigestAuthenticationProvider.superDigest={SUPER_DIGEST}",
    }
    assert "ZOO_HEAP_SIZE has no effect here" in container.log()
    container.exec("/opt/bitnami/scripts/zookeeper/healthcheck.sh")
    # SigNoz's health check.
    container.exec("sh", "-c", "curl -s -m 60 http://localhost:8080/commands/ruok | grep error | grep null")
    docker("stop", container)
    assert {(path.stat().st_uid, path.stat().st_gid) for path in volume.rglob("*")} == {(1001, 0)}
    container.remove()

    # As in Bitnami's chart.
    config = sandbox.path / "zoo.cfg"
    config.write_text("dataDir=/bitnami/zookeeper/data\nclientPort=2181\ntickTime=1234\n")
    options = ["--user=1001", "--read-only", "--cap-drop=ALL", "--entrypoint=bash"]
    options += [mount, f"--volume={config}:/opt/bitnami/zookeeper/conf/zoo.cfg:ro"]
    container = docker.start(image, *options, command=["-ec", "exec /entrypoint.sh /run.sh"])
    assert container.client().exists("/from-java/new")
    assert "tickTime=1234" in container.config()


@pytest.mark.java
@pytest.mark.root
def test_volumes_and_variables_of_confluent(sandbox, docker, image):
    data, logs = sandbox.directory("data"), sandbox.directory("logs")
    stat = fill_with_java(docker, data, logs)
    variables = {
        "ZOOKEEPER_CLIENT_PORT": "2181",
        "ZOOKEEPER_TICK_TIME": "2500",
        "ZOOKEEPER_LOG4J_ROOT_LOGLEVEL": "WARN",
        "KAFKA_HEAP_OPTS": "-Xmx1g",
        "KAFKA_OPTS": "-Dzookeeper.4lw.commands.whitelist=ruok",
        # Kubernetes sets these two for a service named zookeeper.
        "ZOOKEEPER_PORT": "tcp://10.0.0.1:2181",
        "ZOOKEEPER_SERVICE_HOST": "10.0.0.1",
    }
    mounts = [f"--volume={data}:/var/lib/zookeeper/data", f"--volume={logs}:/var/lib/zookeeper/log"]
    container = docker.start(image, *mounts, env=variables)
    assert_continues_from_java(docker, container, stat)
    assert container.four_letter("ruok") == "imok"
    assert set(container.config()) == {
        "admin.enableServer=true",
        "admin.serverAddress=0.0.0.0",
        "clientPort=2181",
        "dataDir=/var/lib/zookeeper/data",
        "dataLogDir=/var/lib/zookeeper/log",
        "initLimit=10",
        "syncLimit=5",
        "tickTime=2500",
    }
    log = container.log()
    assert "KAFKA_HEAP_OPTS has no effect here" in log
    assert "ZOOKEEPER_" not in log
    assert " INFO " not in log


@pytest.mark.java
@pytest.mark.root
@pytest.mark.parametrize(
    "data_dir, log_dir, variables",
    [
        ("/data", "/datalog", {"ALLOW_ANONYMOUS_LOGIN": "yes"}),
        ("/data", "/datalog", {"ZOOKEEPER_CLIENT_PORT": "2181", "ZOO_DATA_LOG_DIR": "/stray"}),
        ("/bitnami/zookeeper/data", None, {"ZOOKEEPER_CLIENT_PORT": "2181", "ZOO_DATA_LOG_DIR": "/datalog"}),
        ("/var/lib/zookeeper/data", "/var/lib/zookeeper/log", {"ZOO_DATA_LOG_DIR": "/datalog"}),
        ("/opt/zookeeper-3.4.13/data", None, {}),
        ("/zookeeper/data", "/zookeeper/txns", {}),
        ("/own", None, {"ALLOW_ANONYMOUS_LOGIN": "yes", "ZOO_DATA_DIR": "/own"}),
    ],
    ids=["stray-bitnami", "stray-confluent", "bitnami", "confluent", "wurstmeister", "debezium", "explicit"],
)
def test_data_decides_the_directories(sandbox, docker, image, data_dir, log_dir, variables):
    data = sandbox.directory("data")
    logs = sandbox.directory("logs") if log_dir else data
    stat = fill_with_java(docker, data, logs)
    if "3.4" in data_dir:
        (data / "version-2/snapshot.0").unlink()  # That release writes no snapshot at its first start.
    mounts = {f"--volume={data}:{data_dir}", f"--volume={logs}:{log_dir or data_dir}"}
    assert_continues_from_java(docker, docker.start(image, *mounts, env=variables), stat)


def write_and_remove(container, path, ending="stop"):
    """Creates a znode, and removes the container with its anonymous volumes. Returns the znodes that it found."""
    container.wait_probe("zkServer.sh status")
    found = set(container.exec("ferrokeeper", "ls", "/").split()) - {"zookeeper"}
    container.exec("ferrokeeper", "create", path)
    container.docker(ending, container)
    container.remove()
    return found


@pytest.mark.extended
@pytest.mark.root
@pytest.mark.parametrize("variable", ["ZOOKEEPER_CLIENT_PORT=2181", "ALLOW_ANONYMOUS_LOGIN=yes"])
def test_variable_of_another_image_does_not_bypass_the_volumes(sandbox, docker, image, variable):
    options = [f"--env={variable}", *(f"--volume={sandbox.directory(name)}:/{name}" for name in ("data", "datalog"))]
    first = docker.start(image, *options)
    first.wait_serving()
    assert "dataDir is /data, because you have mounted a volume there" in first.log()
    assert "warning: you have mounted" not in first.log()
    write_and_remove(first, "/first", "kill")
    assert write_and_remove(docker.start(image, *options), "/second") == {"first"}


@pytest.mark.root
@pytest.mark.parametrize(
    "data_dir, variable",
    [
        pytest.param("/data", "ZOO_MY_ID=1", id="official", marks=pytest.mark.extended),
        pytest.param("/var/lib/zookeeper/data", "ZOOKEEPER_CLIENT_PORT=2181", id="confluent"),
    ],
)
def test_only_the_data_volume(sandbox, docker, image, data_dir, variable):
    options = [f"--env={variable}", f"--volume={sandbox.directory('data')}:{data_dir}"]
    first = docker.start(image, *options)
    first.wait_serving()
    assert "but none for the transaction log" in first.log()
    write_and_remove(first, "/first")
    assert write_and_remove(docker.start(image, *options), "/second", "kill") == {"first"}

    refusing = docker.start(image, *options)
    assert refusing.wait_exit() != 0
    assert "ferrokeeper recover" in refusing.log()
    [advice] = (block.code for block in blocks(HANDBOOK / "containers.md") if "--volumes-from" in block.code)
    docker.run(["bash", "-ec", advice.replace("NAME", refusing.id).replace("IMAGE", image)], input="yes\n")
    assert "first" in write_and_remove(refusing, "/third")
    assert "third" in write_and_remove(docker.start(image, *options), "/fourth")


@pytest.mark.root
def test_only_the_data_volume_with_flags_from_java_env(sandbox, docker, image):
    java_env = sandbox.path / "java.env"
    java_env.write_text("export SERVER_JVMFLAGS=-Xmx1g\n")
    options = [f"--volume={java_env}:/conf/java.env", f"--volume={sandbox.directory('data')}:/data"]
    write_and_remove(docker.start(image, *options), "/first")
    assert write_and_remove(docker.start(image, *options), "/second") == {"first"}


def test_volume_for_another_purpose_gets_no_data(sandbox, docker, image):
    volume = sandbox.directory("volume")
    (volume / "jaas.conf").touch()
    docker.start(image, f"--volume={volume}:/zookeeper").wait_serving()
    assert [path.name for path in volume.iterdir()] == ["jaas.conf"]


def test_new_server_on_the_volume_of_3_4_leaves_its_data_to_java(sandbox, docker, image):
    data = sandbox.directory("data")
    container = docker.start(image, f"--volume={data}:/opt/zookeeper-3.4.13/data")
    eventually("the server to serve", lambda: container.succeeds("zkCli.sh", "create", "/new-znode"))
    assert "admin.serverAddress=127.0.0.1" in container.exec("cat", "/conf/zoo.cfg")
    assert (data / "version-2/snapshot.0").exists()
    assert any(b"/new-znode" in log.read_bytes() for log in data.glob("version-2/log.*"))


# Like Altinity's manifests for ClickHouse, this command replaces the entry point.
OWN_COMMAND = """
top=/var/lib/zookeeper &&
printf '%s\\n' clientPort=2181 initLimit=300 syncLimit=10 standaloneEnabled=false dataDir=$top/data \\
  dataLogDir=$top/datalog "server.1=$(hostname -s).$(hostname -d):2888:3888" group.1=1 weight.1=10 > /conf/zoo.cfg &&
echo 'JVMFLAGS="-Xmx4G -Djute.maxbuffer=8388608"' > /conf/java.env &&
mkdir -pv $top/data $top/datalog &&
chown -Rv zookeeper $top/data $top/datalog &&
echo 1 > $top/data/myid &&
zkServer.sh start-foreground
"""


@pytest.mark.java
@pytest.mark.root
def test_own_command_with_a_volume_at_var_lib_zookeeper(sandbox, docker, image):
    volume = sandbox.directory("volume")
    stat = fill_with_java(docker, volume / "data", volume / "datalog")
    sandbox.run(["chown", "-R", "1000:1000", volume])
    options = [f"--volume={volume}:/var/lib/zookeeper", "--user=1000", "--hostname=zk-0.zk.test", "--entrypoint=bash"]

    hidden = docker.start(image, *options, command=["-c", OWN_COMMAND])
    assert hidden.wait_exit() == 2
    assert "append -plain to the image's tag" in hidden.log()

    container = docker.start(f"{image}-plain", *options, command=["-c", OWN_COMMAND])
    container.wait_probe("./bin/zkCli.sh ls /")
    assert_continues_from_java(docker, container, stat)
    docker("stop", container)
    assert container.state()["ExitCode"] == 0


def test_zoo_cfg_that_misses_the_data_prevents_the_start(sandbox, docker, image):
    volume = sandbox.directory("volume")
    (volume / "data/version-2").mkdir(parents=True)
    (volume / "conf").mkdir()
    (volume / "conf/zoo.cfg").write_text("dataDir=/data\nclientPort=2181\n")
    container = docker.start(image, f"--volume={volume}:/opt/zookeeper-3.4.13")
    assert container.wait_exit() == 2
    assert "found data in /opt/zookeeper-3.4.13/data, and none in /data" in container.log()


def test_data_in_two_places_prevents_the_start(sandbox, docker, image):
    first, second = sandbox.directory("first"), sandbox.directory("second")
    for volume in (first, second):
        (volume / "version-2").mkdir()
    container = docker.start(image, f"--volume={first}:/data", f"--volume={second}:/bitnami/zookeeper/data")
    assert container.wait_exit() == 2
    assert "there is data in both /data and /bitnami/zookeeper/data" in container.log()


def test_kubernetes_service_is_not_taken_for_a_variable_of_confluent(docker, image):
    """Kubernetes sets this variable for a service named zookeeper-client."""
    container = docker.start(image, env={"ZOOKEEPER_CLIENT_PORT": "tcp://10.0.0.1:2181"})
    container.wait_serving()
    assert "dataDir=/data" in container.config()


def start_three(docker, image, variables):
    """An ensemble of HOSTS that serves. `variables(sid, host)` returns those of a member."""
    network = f"--network={docker.network()}"
    members = [
        docker.start(
            image,
            network,
            f"--hostname={host}",
            f"--network-alias={host}",
            env=LONG_FAILURE_TIMEOUT | variables(sid, host),
        )
        for sid, host in enumerate(HOSTS, 1)
    ]
    wait_modes(members)
    return members


def test_ensemble_of_bitnami_with_sasl(docker, image):
    def variables(sid, own_host):
        return {
            "ZOO_SERVER_ID": sid,
            # As in Bitnami's documentation, each member lists itself as 0.0.0.0.
            "ZOO_SERVERS": ",".join(f"{'0.0.0.0' if host == own_host else host}:2888:3888" for host in HOSTS),
            "ZOO_ENABLE_AUTH": "yes",
            "ZOO_SERVER_USERS": "ann,bob",
            "ZOO_SERVER_PASSWORDS": 'one,t"wo\\',
            "ZOO_CLIENT_USER": "bob",
            "ZOO_CLIENT_PASSWORD": 't"wo\\',
            "ZOO_ENABLE_QUORUM_AUTH": "yes",
            "ZOO_QUORUM_SERVER_USERS": "peer",
            "ZOO_QUORUM_SERVER_PASSWORDS": "secret",
            "ZOO_QUORUM_LEARNER_USER": "peer",
            "ZOO_QUORUM_LEARNER_PASSWORD": "secret",
        }

    members = start_three(docker, image, variables)
    assert members[0].exec("zkCli.sh", "ls", "/").endswith("[zookeeper]")
    anonymous = KazooClient(members[1].address(), timeout=10)
    docker.sandbox.on_close(anonymous.stop)
    with pytest.raises((KazooException, KazooTimeoutError)):
        anonymous.start(timeout=PATIENCE)
        anonymous.get_children("/")


def test_ensemble_of_confluent(docker, image):
    shared = {"ZOOKEEPER_SERVERS": ";".join(f"{host}:2888:3888" for host in HOSTS), "ZOOKEEPER_CLIENT_PORT": 2181}
    members = start_three(docker, image, lambda sid, _: {"ZOOKEEPER_SERVER_ID": sid, **shared})
    docker.client(*(member.address() for member in members)).create("/a")


def test_ensemble_with_the_variables_of_3_4(docker, image):
    servers = " ".join(f"server.{sid}={host}:2888:3888" for sid, host in enumerate(HOSTS, 1))
    members = start_three(docker, image, lambda sid, _: {"ZOO_MY_ID": sid, "ZOO_SERVERS": servers, "ZOO_PORT": 2190})
    assert members[0].exec("sh", "-c", "echo ruok | nc localhost 2190") == "imok"


@pytest.mark.java
@pytest.mark.parametrize("hosts", [HOSTS[:1], HOSTS], ids=["standalone", "ensemble"])
def test_compose_switches_from_java_and_back_by_the_name_of_the_image(sandbox, docker, image, java_image, hosts):
    """The volumes are anonymous. Each server of each phase must have the writes of all earlier phases."""
    servers = " ".join(f"server.{sid}={host}:2888:3888;2181" for sid, host in enumerate(hosts, 1))
    shared = {"image": "${IMAGE}", "ports": ["127.0.0.1::2181"], "stop_grace_period": f"{PATIENCE}s"}
    services = {
        host: shared | {"hostname": host, "environment": {"ZOO_MY_ID": sid, "ZOO_SERVERS": servers}}
        for sid, host in enumerate(hosts, 1)
    }
    file = sandbox.path / "compose.json"
    file.write_text(json.dumps({"version": "3.1", "services": services}))
    compose = Compose(docker, file)

    written = {}
    for phase, name in enumerate([java_image, image, java_image, image]):
        compose.env = {"IMAGE": name}
        compose("up", "--detach")
        for host in hosts:
            zk = compose.container(host).client()
            path = f"/{phase}-{host}"
            zk.retry(zk.ensure_path, path)
            assert {each: zk.retry(zk.exists, each) for each in written} == written
            written[path] = zk.retry(zk.exists, path)
            zk.stop()


def test_compose_file(docker, image):
    variables = {"IMAGE": image} | {f"{host.upper()}_{port}": 0 for host in HOSTS for port in ("PORT", "ADMIN_PORT")}
    compose = Compose(docker, ROOT / "docker/compose.yaml", variables)

    def up():
        compose("up", "--detach")
        members = [compose.container(host) for host in HOSTS]
        wait_modes(members)
        return members, docker.client(*(member.address() for member in members))

    # The file has the stock failure timeout, so a starved machine may cause an election at any time.
    members, zk = up()
    states = []
    zk.add_listener(states.append)
    zk.retry(zk.ensure_path, "/counter")
    with contextlib.suppress(NodeExistsError):
        zk.retry(zk.create, "/mine", ephemeral=True)

    find_leader = lambda: next((member for member in members if member.mode() == "leader"), None)
    leader = eventually("a leader", find_leader, interval=POLL_INTERVAL)
    docker("kill", leader)
    for i in range(1, 51):
        zk.retry(zk.set, "/counter", str(i).encode())
    assert zk.retry(zk.exists, "/mine")
    assert KazooState.LOST not in states

    docker("start", leader)
    wait_modes(members)
    restarted = leader.client()
    restarted.retry(restarted.sync, "/counter")
    assert restarted.retry(restarted.get, "/counter")[0] == b"50"
    restarted.stop()
    zk.stop()

    compose("down")  # The volumes stay.
    _, zk = up()
    assert zk.retry(zk.get, "/counter")[0] == b"50"
