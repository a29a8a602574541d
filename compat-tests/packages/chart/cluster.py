"""Kubernetes without nodes: the real etcd, API server and controllers, and a kubelet that runs pods in Docker."""

import base64
import functools
import http.client
import json
import shutil
import ssl
import subprocess
import threading
import time

from harness.ports import free_ports
from harness.project import ROOT, cached
from harness.waiting import PATIENCE, eventually
from packages.docker import LONG_FAILURE_TIMEOUT, POLL_INTERVAL

CHART = ROOT / "docker/helm"
TOKEN = "token"
CONTROLLERS = ("statefulset", "job", "serviceaccount", "serviceaccount-token", "garbage-collector")
# Debian has neither Helm nor Kubernetes.
CONDA_PACKAGES = ("kubernetes-helm", "kubernetes-server", "kubernetes-client", "etcd")


@functools.cache
def tool(name):
    def install(directory):
        options = ["--yes", "--quiet", "--prefix", directory / "env", "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", *options, *CONDA_PACKAGES], check=True)

    return cached("kubernetes", CONDA_PACKAGES, install) / "env/bin" / name


def render(sandbox, values, *options):
    command = [tool("helm"), "template", "my", CHART, "--values=-", *options]
    return sandbox.run(command, input=json.dumps(values)).stdout


def documents(rendered, text):
    """The objects in Helm's output that contain this text."""
    return [document for document in rendered.split("\n---\n") if text in document]


class Cluster:
    """The control plane."""

    def __init__(self, sandbox):
        self.sandbox = sandbox
        home = sandbox.path
        etcd, peer, self.port, manager = free_ports(4)
        key, tokens, self.config = home / "accounts.key", home / "tokens", home / "kubeconfig"
        sandbox.run(["openssl", "genrsa", "-out", key, "2048"])
        tokens.write_text(f"{TOKEN},admin,1,system:masters\n")
        self.write_config()
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE

        self.spawn(
            "etcd",
            f"--data-dir={home}/etcd",
            "--unsafe-no-fsync",
            f"--listen-client-urls=http://127.0.0.1:{etcd}",
            f"--advertise-client-urls=http://127.0.0.1:{etcd}",
            f"--listen-peer-urls=http://127.0.0.1:{peer}",
        )
        self.spawn(
            "kube-apiserver",
            f"--etcd-servers=http://127.0.0.1:{etcd}",
            "--bind-address=127.0.0.1",
            f"--secure-port={self.port}",
            f"--cert-dir={home}/certs",
            f"--token-auth-file={tokens}",
            "--authorization-mode=RBAC",
            "--service-cluster-ip-range=10.0.0.0/24",
            "--endpoint-reconciler-type=none",
            "--service-account-issuer=test",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
        )
        eventually("the API server", lambda: self.has("/readyz"), interval=POLL_INTERVAL)
        self.spawn(
            "kube-controller-manager",
            f"--kubeconfig={self.config}",
            "--leader-elect=false",
            "--bind-address=127.0.0.1",
            f"--secure-port={manager}",
            f"--cert-dir={home}/certs",
            f"--service-account-private-key-file={key}",
            f"--controllers={','.join(f'{name}-controller' for name in CONTROLLERS)}",
        )
        account = "/api/v1/namespaces/default/serviceaccounts/default"
        eventually("the controllers", lambda: self.has(account), interval=POLL_INTERVAL)

    def write_config(self):
        server = {"server": f"https://127.0.0.1:{self.port}", "insecure-skip-tls-verify": True}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        self.config.write_text(json.dumps(config))
        self.config.chmod(0o600)

    def spawn(self, name, *arguments):
        self.sandbox.spawn([tool(name), *arguments])

    def kubectl(self, *arguments, **options):
        return self.sandbox.run([tool("kubectl"), "--kubeconfig", self.config, *arguments], **options)

    def helm(self, *arguments, **options):
        return self.sandbox.run([tool("helm"), "--kubeconfig", self.config, *arguments], **options)

    def request(self, method, path, body=None):
        """Returns the status and the body. Polling with kubectl would cost more than all the servers."""
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=PATIENCE, context=self.tls)
        try:
            headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/merge-patch+json"}
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def has(self, path):
        try:
            return self.request("GET", path)[0] == 200
        except OSError:
            return False

    def objects(self, namespace, resource):
        """The objects of one kind, such as "pods", by name."""
        status, body = self.request("GET", f"/api/v1/namespaces/{namespace}/{resource}")
        assert status == 200, body
        return {each["metadata"]["name"]: each for each in json.loads(body)["items"]}


class Kubelet:
    """Keeps one container running for each pod of a namespace, and reports the pods' status."""

    def __init__(self, cluster, namespace, docker, image):
        self.cluster, self.namespace, self.docker, self.image = cluster, namespace, docker, image
        self.network = docker.network()
        self.volumes = docker.sandbox.directory("volumes")
        self.pods, self.config_maps, self.secrets = {}, {}, {}
        self.containers, self.reported = {}, {}  # by the pod's uid
        self.stopped = threading.Event()
        self.failure = None
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def container(self, name):
        """The container of the pod that has this name now, or None."""
        pod = self.pods.get(name)
        return pod and self.containers.get(pod["metadata"]["uid"])

    def lose_volumes(self, *claims):
        """The next pod of each claim gets an empty volume. A running container keeps the old one."""
        for claim in claims:
            (self.volumes / claim).rename(self.volumes / f"lost-{claim}")

    def stop(self):
        self.stopped.set()
        self.thread.join()
        if self.failure:
            raise self.failure

    def run(self):
        try:
            while not self.stopped.wait(0.3):
                self.reconcile()
        except Exception as error:
            self.failure = error

    def reconcile(self):
        self.pods, self.config_maps, self.secrets = (
            self.cluster.objects(self.namespace, resource) for resource in ("pods", "configmaps", "secrets")
        )
        pods = {pod["metadata"]["uid"]: pod for pod in self.pods.values()}
        for uid in self.containers.keys() - pods.keys():
            container = self.containers.pop(uid)
            self.docker("stop", "--time=30", container)
            container.remove()
        for uid, pod in pods.items():
            for volume in pod["spec"]["volumes"]:
                self.fill(self.directory(pod, volume), volume)
            if uid not in self.containers:
                if not self.can_start(pod):
                    continue
                self.containers[uid] = self.start_pod(pod)
            self.report_status(pod, self.containers[uid])

    def directory(self, pod, volume):
        claim = volume.get("persistentVolumeClaim")
        return self.volumes / (claim["claimName"] if claim else f"{pod['metadata']['uid']}-{volume['name']}")

    def fill(self, directory, volume):
        if not directory.exists():
            directory.mkdir()
            # The effect of fsGroup.
            shutil.chown(directory, 0, 1001)
            directory.chmod(0o2775)
        # A pod may outlive its ConfigMap or Secret.
        if "configMap" in volume:
            for name, text in self.config_maps.get(volume["configMap"]["name"], {}).get("data", {}).items():
                replace_atomically(directory / name, text.encode())
        if "secret" in volume:
            for name, text in self.secrets.get(volume["secret"]["secretName"], {}).get("data", {}).items():
                replace_atomically(directory / name, base64.b64decode(text))

    def can_start(self, pod):
        """A pod waits for the Secrets and ConfigMaps that it does not call optional."""
        keys = [each.get("valueFrom", {}).get("secretKeyRef") for each in pod["spec"]["containers"][0]["env"]]
        maps = [volume.get("configMap") for volume in pod["spec"]["volumes"]]
        required = lambda references: [each for each in references if each and not each.get("optional")]
        has_secrets = all(self.secret(key) is not None for key in required(keys))
        return has_secrets and all(each["name"] in self.config_maps for each in required(maps))

    def secret(self, reference):
        value = self.secrets.get(reference["name"], {}).get("data", {}).get(reference["key"])
        return value and base64.b64decode(value).decode()

    def value(self, pod, variable):
        if "valueFrom" not in variable:
            return variable.get("value", "")
        if reference := variable["valueFrom"].get("secretKeyRef"):
            return self.secret(reference) or ""
        assert variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name"
        return pod["metadata"]["name"]

    def start_pod(self, pod):
        name, spec = pod["metadata"]["name"], pod["spec"]
        container = spec["containers"][0]
        assert container["image"] == self.image
        security = container["securityContext"]
        program, *arguments = container["command"] + container.get("args", [])
        options = [
            "--no-healthcheck",
            "--user={runAsUser}:{runAsGroup}".format(**security),
            "--security-opt=no-new-privileges",
            f"--network={self.network}",
            f"--hostname={name}",
            f"--entrypoint={program}",
        ]
        if "subdomain" in spec:
            domain = f"{spec['subdomain']}.{self.namespace}.svc.cluster.local"
            options += [f"--network-alias={name}.{domain}", f"--network-alias={domain}"]
        if security["readOnlyRootFilesystem"]:
            options.append("--read-only")
        options += [f"--cap-drop={capability}" for capability in security["capabilities"]["drop"]]
        volumes = {volume["name"]: self.directory(pod, volume) for volume in spec["volumes"]}
        options += [f"--volume={volumes[mount['name']]}:{mount['mountPath']}" for mount in container["volumeMounts"]]
        variables = {variable["name"]: self.value(pod, variable) for variable in container["env"]}
        return self.docker.start(self.image, *options, env=LONG_FAILURE_TIMEOUT | variables, command=arguments)

    def report_status(self, pod, container):
        state = container.state()
        if state["Running"]:
            phase, ready = "Running", probe_passes(pod, container, "readinessProbe")
        elif pod["spec"]["restartPolicy"] == "Always":
            self.docker("start", container)
            phase, ready = "Running", False
        else:
            phase, ready = "Failed" if state["ExitCode"] else "Succeeded", False
        uid = pod["metadata"]["uid"]
        if self.reported.get(uid) == (phase, ready):
            return
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        conditions = [
            {"type": kind, "status": str(ready), "lastTransitionTime": now} for kind in ("Ready", "ContainersReady")
        ]
        path = f"/api/v1/namespaces/{self.namespace}/pods/{pod['metadata']['name']}/status"
        # The uid keeps the status from reaching a newer pod of the same name.
        patch = {"metadata": {"uid": uid}, "status": {"phase": phase, "conditions": conditions}}
        if self.cluster.request("PATCH", path, patch)[0] == 200:
            self.reported[uid] = (phase, ready)


def probe_passes(pod, container, probe):
    spec = pod["spec"]["containers"][0]
    if probe not in spec:
        return True
    get = spec[probe]["httpGet"]
    port = next(each["containerPort"] for each in spec["ports"] if each["name"] == get["port"])
    return container.succeeds("wget", "-q", "-O", "/dev/null", f"http://localhost:{port}{get['path']}")


def replace_atomically(file, content):
    """As a kubelet does, because a container may read the file at any time."""
    if not file.exists() or file.read_bytes() != content:
        new = file.with_name(".new")
        new.write_bytes(content)
        new.replace(file)
