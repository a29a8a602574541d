"""The Helm chart in Kubernetes: the API server accepts its objects, and its ensemble grows and shrinks under load."""

import contextlib
import itertools
import json
import re
import shutil
import threading

import pytest
from kazoo.exceptions import KazooException
from kazoo.protocol.states import KazooState

from harness.project import ROOT
from harness.server import ferrokeeper
from harness.waiting import eventually
from packages.chart.cluster import CHART, Cluster, Kubelet, documents, probe_passes, render
from packages.chart.values import VALUES
from packages.docker import ONE_LEADER, POLL_INTERVAL, wait_modes

pytestmark = [
    pytest.mark.release,
    pytest.mark.micromamba,
    pytest.mark.openssl,
    pytest.mark.docker,
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.xdist_group("docker"),
]

DRY_RUN = ["apply", "--dry-run=server", "--validate=strict", "--filename=-"]
WAIT = ["--wait=legacy", "--timeout=3m"]
CUSTOM_RESOURCE = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{name: {plural}.monitoring.coreos.com}}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {{plural: {plural}, kind: {kind}}}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}
"""


@pytest.fixture(scope="module")
def cluster(module_sandbox):
    cluster = Cluster(module_sandbox)
    for kind, plural in (("ServiceMonitor", "servicemonitors"), ("PrometheusRule", "prometheusrules")):
        cluster.kubectl("apply", "--filename=-", input=CUSTOM_RESOURCE.format(kind=kind, plural=plural))
        cluster.kubectl("wait", "--for=condition=established", f"crd/{plural}.monitoring.coreos.com")
    return cluster


@pytest.mark.parametrize("name", VALUES)
def test_api_server_accepts_the_objects(sandbox, cluster, name):
    cluster.kubectl(*DRY_RUN, input=render(sandbox, VALUES[name]))


def test_api_server_refuses_an_unknown_field(sandbox, cluster):
    """Shows that the test above can fail."""
    misspelled = render(sandbox, {}).replace("podManagementPolicy", "podManagement")
    assert 'unknown field "spec.podManagement"' in cluster.kubectl(*DRY_RUN, input=misspelled, check=False).stderr


class Release:
    """An installation of the chart, named zk, in a namespace of its own."""

    def __init__(self, cluster, namespace, docker, image):
        self.cluster, self.namespace = cluster, f"--namespace={namespace}"
        cluster.kubectl("create", "namespace", namespace)
        self.kubelet = Kubelet(cluster, namespace, docker, image)
        repository, tag = image.split(":")
        self.values = {"fullnameOverride": "zk", "image": {"repository": repository, "tag": tag}}

    def kubectl(self, *arguments, **options):
        return self.cluster.kubectl(self.namespace, *arguments, **options).stdout

    def helm(self, *arguments, **options):
        self.cluster.helm(self.namespace, *arguments, **options)

    def install(self, size, **values):
        self.values |= values
        self.scale(size, "install")

    def scale(self, size, verb="upgrade"):
        self.helm(verb, "zk", CHART, "--values=-", *WAIT, input=json.dumps(self.values | {"replicaCount": size}))
        self.wait_size(size)

    def sync(self, size):
        """As Argo CD: renders the chart without the cluster, runs the pre-upgrade hook, and then applies the rest."""
        rendered = render(self.cluster.sandbox, self.values | {"replicaCount": size}, self.namespace)
        [hook] = documents(rendered, "helm.sh/hook: pre-upgrade")
        self.kubectl("create", "--filename=-", input=hook)
        self.finish_job("zk-shrink")
        self.kubectl("apply", "--filename=-", input=rendered.replace(hook, ""))

    def finish_job(self, name):
        outcome = lambda: self.kubectl("get", "job", name, "--output=jsonpath={.status.conditions[*].type}")
        eventually(f"the job {name} to end", lambda: re.search("Complete|Failed", outcome()), interval=POLL_INTERVAL)
        assert "Complete" in outcome()
        self.kubectl("delete", "job", name, "--wait=false")

    def wait_size(self, size):
        eventually(
            lambda: f"{size} pods and voters, not {self.pods()} and {self.voters()}",
            lambda: len(self.voters()) == size == len(self.pods()),
            interval=POLL_INTERVAL,
        )

    def uninstall(self):
        self.helm("uninstall", "zk")
        eventually("the pods to be deleted", lambda: not self.kubelet.containers)

    def pods(self):
        return sorted(name for name in self.kubelet.pods if re.fullmatch(r"zk-\d+", name))

    def containers(self):
        return [self.kubelet.container(name) for name in self.pods()]

    def job_containers(self, job):
        containers = [self.kubelet.container(name) for name in self.kubelet.pods if name.startswith(f"{job}-")]
        return [container for container in containers if container]

    def addresses(self):
        return [container.address() for container in self.containers()]

    def voters(self):
        """According to the first server."""
        lines = self.kubelet.container("zk-0").four_letter("conf").splitlines()
        return [line for line in lines if line.startswith("server.") and ":participant" in line]


@pytest.fixture
def release(request, cluster, docker, image):
    release = Release(cluster, request.node.originalname.replace("_", "-"), docker, image)
    yield release
    release.kubelet.stop()


class Load:
    """Creates one znode after another, and records which were acknowledged."""

    def __init__(self, docker, addresses):
        self.zk = docker.client(*addresses)
        self.states, self.acknowledged = [], []
        self.zk.add_listener(self.states.append)
        self.zk.create("/load")
        self.stopped = threading.Event()
        docker.sandbox.on_close(self.stopped.set)
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        for i in itertools.count():
            if self.stopped.is_set():
                return
            with contextlib.suppress(KazooException):  # After a connection loss the outcome is unknown.
                self.zk.create(f"/load/{i}", b"value")
                self.acknowledged.append(str(i))

    def wait_progress(self):
        before = len(self.acknowledged)
        eventually("100 more writes", lambda: len(self.acknowledged) > before + 100)

    def stop(self):
        self.stopped.set()
        self.thread.join()
        assert KazooState.LOST not in self.states
        self.zk.stop()

    def assert_nothing_lost(self, containers):
        acknowledged = set(self.acknowledged)
        for container in containers:
            zk = container.client()
            zk.sync("/load")
            assert acknowledged - set(zk.get_children("/load")) == set()
            zk.stop()


def test_grows_and_shrinks_under_load(docker, release):
    release.install(3)
    original = release.containers()
    wait_modes(original)
    load = Load(docker, release.addresses())
    load.wait_progress()

    release.scale(5)
    load.wait_progress()
    assert release.containers()[:3] == original, "a pod was restarted"
    load.assert_nothing_lost(release.containers())

    for name, container in zip(release.pods(), original):
        logged = len(container.log())
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            assert probe_passes(release.kubelet.pods[name], container, probe)
        assert "127.0.0.1" not in container.log()[logged:], "a probe was logged"

    release.scale(3)
    load.wait_progress()
    assert release.containers() == original, "a pod was restarted"

    # A deleted pod returns as the same member.
    release.kubectl("delete", "pod", "zk-0")
    eventually("a new first pod", lambda: release.kubelet.container("zk-0") not in (None, original[0]))
    wait_modes(release.containers(), ONE_LEADER)
    # Here a new container has a new port, where Kubernetes has a stable name.
    load.zk.set_hosts(",".join(release.addresses()))

    # So does a member that was removed.
    release.scale(4)
    load.wait_progress()
    release.scale(1)
    load.wait_progress()
    wait_modes(release.containers(), ["leader"])
    load.stop()
    load.assert_nothing_lost(release.containers())
    release.uninstall()


def test_rollback_shrinks_the_ensemble(release):
    release.install(1)
    release.scale(3)
    release.helm("rollback", "zk", "1", *WAIT)
    release.wait_size(1)
    wait_modes(release.containers(), ["leader"])
    release.uninstall()


def test_syncs_as_under_argo_cd(release, subtests):
    """Also covers what needs a running ensemble but no Helm, to spare another installation."""
    clients = {"clientUser": "ann", "clientPassword": "a", "serverUsers": "ann", "serverPasswords": "a"}
    release.values |= {
        "auth": {"client": {"enabled": True, **clients}},
        "backup": {"enabled": True},
        "dataLogDir": "/log",
        "configuration": "dataDir=/bitnami/zookeeper/data\nserver.9=old:2888:3888\n4lw.commands.whitelist=srvr\n"
        "# A comment.\nmaxClientCnxns = 77",
    }
    release.sync(2)
    eventually("the pods", lambda: all(release.kubelet.container(f"zk-{i}") for i in (0, 1)))
    wait_modes(release.containers(), ["follower", "leader"])
    release.wait_size(2)
    first = release.kubelet.container("zk-0")
    first.exec("ensemble.sh", "admin", "ensemble", "--wait=3m")

    with subtests.test("Bitnami's values"):
        assert "maxClientCnxns=77" in first.four_letter("conf")
        assert "server.9 is ignored" in first.log()
        assert any(release.kubelet.volumes.glob("data-log-zk-0/version-2/log.*"))

    with subtests.test("the backup brings a subtree back"):
        first.exec("zkCli.sh", "create", "/kafka", "kept")
        first.exec("zkCli.sh", "setAcl", "/kafka", "sasl:ann:r")
        for pod in release.containers():
            pod.exec("zkCli.sh", "sync", "/")
        release.kubectl("create", "job", "first", "--from=cronjob/zk-backup")
        release.finish_job("first")
        first.exec("zkCli.sh", "delete", "/kafka")

        # As in the handbook.
        job = release.kubectl("create", "job", "restore", "--from=cronjob/zk-backup", "--dry-run=client", "-oyaml")
        patch = re.search(r"'({.spec[^']*)'", (ROOT / "src/handbook/containers.md").read_text())[1]
        release.kubectl(
            "create", "-f-", input=release.kubectl("patch", "--local", "-f-", "-oyaml", "-p", patch, input=job)
        )
        [shell] = eventually("the pod", lambda: release.job_containers("restore"))
        shell.exec("bash", "-ec", "ferrokeeper tree dump /kafka --from /backup/data > /tmp/dump.jsonl")
        shell.exec("ensemble.sh", "admin", "tree", "load", "/tmp/dump.jsonl")
        first.exec("zkCli.sh", "sync", "/")
        assert first.exec("zkCli.sh", "get", "/kafka").endswith("kept")
        release.kubectl("delete", "job", "restore")

    # This needs the password that the pods have had since the first sync.
    release.sync(1)
    release.wait_size(1)
    assert release.containers() == [first], "a pod was restarted"
    release.kubectl("delete", "statefulset", "zk")
    eventually("the pods to be deleted", lambda: not release.kubelet.containers)


def test_recovers_after_most_volumes_are_lost(docker, release):
    release.install(3, syncLimit=2)
    survivor = release.kubelet.container("zk-2")
    survivor.exec("zkCli.sh", "create", "/kept")
    assert not survivor.succeeds("ensemble.sh", "recover", "--yes"), "the quorum lives"

    lost = release.containers()[:2]
    for container in lost:
        docker("network", "disconnect", release.kubelet.network, container)
    eventually("the quorum to be lost", lambda: not survivor.mode(), interval=POLL_INTERVAL)
    release.kubelet.lose_volumes("data-zk-0", "data-zk-1")
    release.kubectl("delete", "pod", "zk-0", "zk-1")
    eventually("new pods", lambda: all(release.kubelet.container(f"zk-{i}") not in (None, *lost) for i in (0, 1)))
    # The exit status is that of a process in a container that ends.
    survivor.succeeds("ensemble.sh", "recover", "--yes")

    wait_modes(release.containers(), ONE_LEADER)
    release.wait_size(3)
    for container in release.containers():
        assert container.exec("zkCli.sh", "ls", "/").endswith("[kept, zookeeper]")
    release.uninstall()


def test_starts_on_the_volumes_of_bitnamis_chart(sandbox, release):
    """Those claims have the same names as this chart's, and hold the files of a Java server."""
    server = sandbox.server(kind="ferrokeeper")
    connection = server.connect()
    connection.create("/kept", b"value")
    connection.close()
    server.stop()
    for i in range(3):
        data = release.kubelet.volumes / f"data-zk-{i}/data"
        ferrokeeper("export", server.config, data)
        (data / "myid").write_text(f"{i + 1}\n")
        sandbox.run(["chown", "-R", "1001:1001", data.parent])

    release.install(3)
    wait_modes(release.containers())
    zk = release.containers()[2].client()
    assert zk.get("/kept")[0] == b"value"
    zk.stop()
    release.uninstall()


def test_pods_with_data_are_not_new(sandbox, release):
    """Bitnami's chart has run our image, so the volumes have no `conf`. The first pod lacks an acknowledged write."""
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3)
    session = ensemble.leader().session()
    session.create("/earlier")
    ensemble.wait_equal_zxid()
    ensemble[1].kill()
    session.create("/later")
    ensemble.kill()
    for member in ensemble:
        shutil.copytree(member.data, release.kubelet.volumes / f"data-zk-{member.sid - 1}/data")
    sandbox.run(["chown", "-R", "1001:1001", release.kubelet.volumes])

    release.install(3)
    for container in release.containers():
        assert container.exec("zkCli.sh", "ls", "/").endswith("[earlier, later, zookeeper]")
    release.uninstall()


def test_volumes_serve_in_another_namespace(sandbox, cluster, docker, image, release):
    release.install(3)
    release.containers()[0].exec("zkCli.sh", "create", "/kept")
    release.uninstall()

    restored = Release(cluster, "restored", docker, image)
    try:
        sandbox.run(["cp", "--archive", *release.kubelet.volumes.glob("data-zk-*"), restored.kubelet.volumes])
        restored.install(3)
        restored.scale(4)
        assert all(".restored.svc." in line for line in restored.voters())
        assert restored.containers()[3].exec("zkCli.sh", "ls", "/").endswith("[kept, zookeeper]")
        restored.uninstall()
    finally:
        restored.kubelet.stop()


def test_sasl_and_tls(release):
    clients = {"clientUser": "ann", "clientPassword": "a", "serverUsers": "ann", "serverPasswords": "a"}
    members = {"learnerUser": "b", "learnerPassword": "b", "serverUsers": "b", "serverPasswords": "b"}
    generated = {"enabled": True, "autoGenerated": True}
    release.install(
        3,
        metrics={"enabled": True},
        auth={"client": {"enabled": True, **clients}, "quorum": {"enabled": True, **members}},
        tls={"client": generated, "quorum": generated},
    )
    release.scale(1)
    [container] = release.containers()
    assert container.exec("zkCli.sh", "ls", "/").endswith("[zookeeper]")
    assert "znode_count" in container.exec("wget", "-qO-", "http://localhost:9141/metrics")
    tls = [
        "-Dzookeeper.client.secure=true",
        "-Dzookeeper.ssl.trustStore.location=/certs/client/ca.crt",
        "-Dzookeeper.ssl.trustStore.type=PEM",
    ]
    container.exec("zkCli.sh", "-server", "localhost:3181", *tls, "ls", "/")

    # A renewal: the client port gets the certificate of the quorum port.
    renewed = json.loads(release.kubectl("get", "secret", "zk-quorum-crt", "--output=json"))["data"]
    release.kubectl("patch", "secret", "zk-client-crt", "--patch", json.dumps({"data": renewed}))
    reloaded = "key and trust stores for clients changed"
    eventually("the certificate to be reloaded", lambda: reloaded in container.log(), interval=POLL_INTERVAL)
    release.uninstall()
