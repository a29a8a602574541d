"""A Kubernetes without machines: etcd, the API server and the controllers, as they are published. What a kubelet does with
pods is done here, by the Docker engine: each container gets what its pod says."""

import base64
import json
import os
import pathlib
import shutil
import subprocess
import sys
import threading
import time
import traceback

from engine import IMAGE, PROJECT, WORK, docker, made, network, run, until

sys.path.insert(0, str(PROJECT / "compat-tests/lib"))
from ports import free_ports  # noqa: E402

TOOLS = pathlib.Path(os.environ["TOOLS"])
HOME = WORK / "cluster"
TOKEN = "token"


def begin(name, *arguments):
    log = open(HOME / f"{name}.log", "wb")
    subprocess.Popen(["setpriv", "--pdeathsig", "KILL", TOOLS / name, *arguments], stdout=log, stderr=log)


def kubectl(*arguments, **options):
    return run(TOOLS / "kubectl", "--kubeconfig", HOME / "config", *arguments, **options).stdout


def helm(*arguments, **options):
    return run(TOOLS / "helm", "--kubeconfig", HOME / "config", *arguments, **options).stdout


def start_cluster():
    HOME.mkdir()
    etcd, peer, api, manager = free_ports(4)
    begin("etcd", f"--data-dir={HOME}/etcd", "--unsafe-no-fsync", f"--listen-client-urls=http://127.0.0.1:{etcd}",
          f"--advertise-client-urls=http://127.0.0.1:{etcd}", f"--listen-peer-urls=http://127.0.0.1:{peer}")
    run("openssl", "genrsa", "-out", HOME / "accounts.key", "2048")
    (HOME / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
    (HOME / "config").write_text(json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": f"https://127.0.0.1:{api}", "insecure-skip-tls-verify": True}}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}))
    (HOME / "config").chmod(0o600)
    begin("kube-apiserver", f"--etcd-servers=http://127.0.0.1:{etcd}", "--bind-address=127.0.0.1", f"--secure-port={api}",
          f"--cert-dir={HOME}/certs", f"--token-auth-file={HOME}/tokens", "--authorization-mode=RBAC",
          "--service-cluster-ip-range=10.0.0.0/24", "--endpoint-reconciler-type=none", "--service-account-issuer=test",
          f"--service-account-key-file={HOME}/accounts.key", f"--service-account-signing-key-file={HOME}/accounts.key")
    until(lambda: run(TOOLS / "kubectl", "--kubeconfig", HOME / "config", "get", "--raw", "/readyz", check=False).stdout == "ok",
          "the API server is ready")
    begin("kube-controller-manager", f"--kubeconfig={HOME}/config", "--leader-elect=false", "--bind-address=127.0.0.1",
          f"--secure-port={manager}", f"--cert-dir={HOME}/certs", f"--service-account-private-key-file={HOME}/accounts.key",
          "--controllers=statefulset-controller,job-controller,serviceaccount-controller,garbage-collector-controller")
    until(lambda: run(TOOLS / "kubectl", "--kubeconfig", HOME / "config", "get", "serviceaccount", "default",
                      check=False).returncode == 0, "the controllers work")


def replace(file, content):
    """In one step, as a kubelet does: a container may read the file at any time."""
    if not file.exists() or file.read_bytes() != content:
        new = file.with_name(".new")
        new.write_bytes(content)
        new.replace(file)


class Kubelet(threading.Thread):
    """Runs what pods there are, stops what was deleted, and says who is ready."""

    all = []

    def __init__(self):
        super().__init__(daemon=True)
        self.network = network()
        self.containers = {}
        self.told = {}
        self.ended = threading.Event()
        self.all.append(self)

    @classmethod
    def end_all(cls):
        for kubelet in cls.all:
            kubelet.end()
        cls.all.clear()

    def run(self):
        try:
            while not self.ended.wait(0.3):
                self.look()
        except Exception:
            traceback.print_exc()
            os._exit(1)  # nobody would run pods

    def end(self):
        self.ended.set()
        self.join()

    def look(self):
        objects = json.loads(kubectl("get", "pods,configmaps,secrets", "--output=json"))["items"]
        self.objects = {(each["kind"], each["metadata"]["name"]): each for each in objects}
        pods = {each["metadata"]["uid"]: each for each in objects if each["kind"] == "Pod"}
        for uid in set(self.containers) - set(pods):
            container = self.containers.pop(uid)
            docker("stop", "--time=30", container)
            docker("rm", container)
            made.remove(container)
        for uid, pod in pods.items():
            for volume in pod["spec"]["volumes"]:
                self.fill(self.directory(pod, volume), volume)
            if uid not in self.containers:
                self.containers[uid] = self.start_pod(pod)
            self.tell(pod, self.containers[uid])

    def directory(self, pod, volume):
        claim = volume.get("persistentVolumeClaim")
        return WORK / "volumes" / (claim["claimName"] if claim else f"{pod['metadata']['uid']}-{volume['name']}")

    def fill(self, directory, volume):
        if not directory.exists():
            directory.mkdir(parents=True)
            # As `fsGroup` has it.
            shutil.chown(directory, 0, 1001)
            directory.chmod(0o2775)
        # A pod may outlive what it was given.
        if "configMap" in volume:
            for name, text in self.data("ConfigMap", volume["configMap"]["name"]).items():
                replace(directory / name, text.encode())
        if "secret" in volume:
            for name, text in self.data("Secret", volume["secret"]["secretName"]).items():
                replace(directory / name, base64.b64decode(text))

    def data(self, kind, name):
        return self.objects.get((kind, name), {}).get("data", {})

    def value(self, pod, variable):
        if "valueFrom" not in variable:
            return variable.get("value", "")
        if secret := variable["valueFrom"].get("secretKeyRef"):
            return base64.b64decode(self.data("Secret", secret["name"])[secret["key"]]).decode()
        assert variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name"
        return pod["metadata"]["name"]

    def start_pod(self, pod):
        name, spec = pod["metadata"]["name"], pod["spec"]
        container = spec["containers"][0]
        assert container["image"].removesuffix(":latest") == IMAGE.removesuffix(":latest"), container["image"]
        security = container["securityContext"]
        options = ["--no-healthcheck", "--user", f"{security['runAsUser']}:{security['runAsGroup']}", "--security-opt", "no-new-privileges",
                   "--network", self.network, "--publish", "127.0.0.1::2181", "--hostname", name]
        if "subdomain" in spec:
            domain = f"{spec['subdomain']}.{pod['metadata']['namespace']}.svc.cluster.local"
            options += ["--network-alias", f"{name}.{domain}", "--network-alias", domain]
        if security["readOnlyRootFilesystem"]:
            options.append("--read-only")
        options += [f"--cap-drop={capability}" for capability in security["capabilities"]["drop"]]
        options += [f"--env={variable['name']}={self.value(pod, variable)}" for variable in container["env"]]
        volumes = {volume["name"]: self.directory(pod, volume) for volume in spec["volumes"]}
        options += [f"--volume={volumes[mount['name']]}:{mount['mountPath']}" for mount in container["volumeMounts"]]
        command = container["command"] + container.get("args", [])
        started = docker("run", "--detach", *options, "--entrypoint", command[0], IMAGE, *command[1:])
        made.append(started)
        return started

    def passes(self, pod, container, probe):
        described = pod["spec"]["containers"][0]
        if probe not in described:
            return True
        get = described[probe]["httpGet"]
        port = next(each["containerPort"] for each in described["ports"] if each["name"] == get["port"])
        url = f"http://localhost:{port}{get['path']}"
        return run("docker", "exec", container, "wget", "-q", "-O", "/dev/null", url, check=False).returncode == 0

    def tell(self, pod, container):
        state = json.loads(docker("inspect", container))[0]["State"]
        if state["Running"]:
            phase = "Running"
            ready = self.passes(pod, container, "readinessProbe")
        elif pod["spec"]["restartPolicy"] == "Always":
            docker("start", container)
            phase, ready = "Running", False
        else:
            phase, ready = "Failed" if state["ExitCode"] else "Succeeded", False
        uid = pod["metadata"]["uid"]
        if self.told.get(uid) == (phase, ready):
            return
        condition = str(ready)
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        status = {"phase": phase, "conditions": [
            {"type": kind, "status": condition, "lastTransitionTime": now} for kind in ("Ready", "ContainersReady")]}
        kubectl("patch", "pod", pod["metadata"]["name"], "--subresource=status", "--type=merge",
                "--patch", json.dumps({"status": status}), check=False)
        self.told[uid] = (phase, ready)

    def container(self, name):
        """Of the pod with this name that there is now; None when it is yet to be started."""
        return self.containers.get(self.objects["Pod", name]["metadata"]["uid"])
