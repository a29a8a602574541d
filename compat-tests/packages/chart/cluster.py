"""A Kubernetes cluster of one node: the control plane, the kubelet, containerd, kube-proxy and CoreDNS.

The script `node` runs them in namespaces of their own. NetworkPolicies are not enforced.
"""

import ctypes
import json
import os
import re
import secrets
import shutil
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Unpack

from harness import conda
from harness.needs import CGROUP_CONTROLLERS, UNSHARE
from harness.sandbox import RunOptions, Sandbox
from harness.types import Completed, Variables, Word, required
from harness.waiting import eventually
from packages.chart.helm import tool
from packages.docker import Docker

NODE_ADDRESS = "10.99.0.1"
PAUSE_IMAGE = "test.invalid/pause:1"
CONTAINERD = """
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause_image}"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{home}/cni"}}
"""
# Names are cached for 30 s, as in most clusters. There is no upstream server, so other names do not exist.
COREFILE = """
cluster.local in-addr.arpa {{
    kubernetes {{
        kubeconfig {kubeconfig} test
        ttl 30
    }}
    cache 30
}}
. {{
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "cgroupDriver": "cgroupfs",
    "clusterDNS": [NODE_ADDRESS],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "oomScoreAdj": 0,
    "failSwapOn": False,
    "volumePluginDir": "/run/plugins",
    # The machine's free memory and disk space are no reason to remove a pod or an image.
    "evictionHard": {"memory.available": "1Mi"},
    "imageGCHighThresholdPercent": 100,
}
NETWORK = {
    "cniVersion": "0.4.0",
    "name": "pods",
    "type": "bridge",
    "bridge": "cni0",
    "isDefaultGateway": True,
    "hairpinMode": True,
    "ipam": {"type": "host-local", "subnet": "10.99.0.0/16"},
}


class Cluster:
    def __init__(self, docker: Docker, chart: Path) -> None:
        self.chart = chart
        self.docker, self.sandbox, self.home = docker, docker.sandbox, docker.sandbox.path
        self.token = secrets.token_hex()
        self.pod_logs = self.home / "var/log/pods"
        environment = self.environment("default")
        self.write_configuration(environment["KUBECONFIG"])

        join = "".join(f"echo $$ > {group}/cgroup.procs\n" for group in self.create_cgroups())
        # The crash log's library has no place in a container.
        confined = ["env", "--unset=LD_PRELOAD", *UNSHARE, "--uts", "--ipc", "--cgroup"]
        node = [Path(__file__).with_name("node"), NODE_ADDRESS, *CGROUP_CONTROLLERS]
        command = ["sh", "-ec", join + 'exec "$@"', "sh", *confined, *node]
        self.process = self.sandbox.spawn(command, log="node", env=environment)
        eventually("the node", self.is_ready, interval=0.5)
        self.enter = ["nsenter", f"--target={self.process.pid}", "--net"]
        self.load_pause_image()

    def is_ready(self) -> bool:
        assert self.process.poll() is None, self.sandbox.log_tails()
        return (self.home / "ready").exists()

    def environment(self, namespace: str) -> Variables:
        """The variables with which `kubectl` and `helm` work in this namespace, and the handbook's CHART."""
        server = {"server": f"https://{NODE_ADDRESS}:6443", "certificate-authority": f"{self.home}/node.crt"}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
        }
        file = self.home / f"kubeconfig-{namespace}"
        if not file.exists():
            file.touch(0o600)
            file.write_text(json.dumps(config))
        path = f"{tool('kubectl').parent}:{os.environ['PATH']}:/usr/sbin"
        return {"KUBECONFIG": file, "HOME": self.home, "PATH": path, "CHART": self.chart}

    def write_configuration(self, kubeconfig: Word) -> None:
        request = ["openssl", "req", "-x509", "-newkey=rsa:2048", "-nodes", "-keyout=node.key", "-out=node.crt"]
        self.sandbox.run([*request, "-subj=/CN=node", f"-addext=subjectAltName=IP:{NODE_ADDRESS}"])
        (self.home / "cni").mkdir()
        files = {
            "tokens": f"{self.token},admin,admin,system:masters\n",
            "containerd.toml": CONTAINERD.format(pause_image=PAUSE_IMAGE, home=self.home),
            "Corefile": COREFILE.format(kubeconfig=kubeconfig),
            "kubelet.json": json.dumps(KUBELET),
            "cni/pods.conf": json.dumps(NETWORK),
        }
        for name, text in files.items():
            (self.home / name).write_text(text)

    def create_cgroups(self) -> Iterable[Path]:
        """Children of this process's cgroups, whose limits therefore apply to the node too."""
        own = dict(re.findall(r"(?m)^\d+:(?:name=)?(\w+):(.*)$", Path("/proc/self/cgroup").read_text()))
        groups = {name: Path(f"/sys/fs/cgroup/{name}{own[name]}", self.home.name) for name in CGROUP_CONTROLLERS}
        for group in groups.values():
            group.mkdir()
            self.sandbox.on_close(eventually, f"the removal of {group}", lambda group=group: remove_cgroup(group))
        for name in ("cpuset.cpus", "cpuset.mems"):
            (groups["cpuset"] / name).write_text((groups["cpuset"].parent / name).read_text())
        # The node competes with the machine's other work as several processes, and not as one.
        (groups["cpu"] / "cpu.shares").write_text("4096")
        return groups.values()

    def load_pause_image(self) -> None:
        """The image of the container that holds a pod's namespaces."""
        shutil.copy(required(shutil.which("busybox")), self.home / "sleep")
        self.sandbox.run(["tar", "--create", "--file=pause.tar", "sleep"])
        tag = self.docker.tag("pause")
        self.docker("import", '--change=ENTRYPOINT ["/sleep", "1000d"]', "pause.tar", tag)
        self.load(tag, PAUSE_IMAGE)

    def load_rclone_image(self, name: str) -> None:
        """A stand-in for rclone's image, which also has only that program and busybox."""
        root = self.sandbox.directory("rclone")
        (root / "bin").mkdir()
        shutil.copy(conda.programs("rclone", "rclone") / "rclone", root / "bin")
        # That build needs no library, but names the dynamic loader.
        self.sandbox.run(["cp", "--dereference", "--parents", *Path("/").glob("lib*/ld-linux*"), root])
        shutil.copy(required(shutil.which("busybox")), root / "bin")
        for applet in set(self.sandbox.run(["busybox", "--list"]).stdout.split()) - {"busybox"}:
            (root / "bin" / applet).symlink_to("busybox")
        self.sandbox.run(["tar", "--create", "--file=rclone.tar", "--directory", root, "."])
        tag = self.docker.tag("rclone")
        self.docker("import", "--change=ENV PATH=/bin", "rclone.tar", tag)
        self.load(tag, name)

    def load(self, tag: str, *names: str) -> None:
        """Copies an image from Docker to the node, where it gets other names."""
        self.docker("save", "--output=image.tar", tag)
        images = [*self.enter, "--mount", "ctr", "--namespace=k8s.io", "images"]
        self.sandbox.run([*images, "import", self.home / "image.tar"])
        [imported] = (each for each in self.sandbox.run([*images, "list", "-q"]).stdout.split() if each.endswith(tag))
        # The kubelet completes a name without a registry as Docker has completed the imported one.
        prefix = imported.removesuffix(tag)
        self.sandbox.run(
            [*images, "tag", "--force", imported, *(name if "/" in name else prefix + name for name in names)]
        )

    def add_name_server(self, sandbox: Sandbox) -> list[str]:
        """Until the sandbox closes, a second CoreDNS gets half of the pods' lookups, as in most clusters.

        Returns the addresses of both name servers.
        """
        command = [*self.enter, tool("coredns"), "-conf", self.home / "Corefile", "-dns.port=54"]
        sandbox.spawn(command, log="coredns")
        eventually("the second name server", lambda: "CoreDNS-" in (sandbox.path / "coredns.log").read_text())

        rule = "PREROUTING -p udp --dport 53 -m statistic --mode random --probability 0.5 -j REDIRECT --to-ports 54"
        iptables = [*self.enter, "iptables", "--table=nat"]
        sandbox.run([*iptables, "--insert", *rule.split()])
        sandbox.on_close(sandbox.run, [*iptables, "--delete", *rule.split()])
        return [f"{NODE_ADDRESS}:{port}" for port in (53, 54)]

    def kubectl(self, *arguments: Word, **options: Unpack[RunOptions]) -> Completed:
        return self.sandbox.run([*self.enter, "kubectl", *arguments], env=self.environment("default"), **options)

    def in_network[T](self, function: Callable[[], T]) -> T:
        """Calls the function on a thread that reaches the pods and services, as do the threads that it starts."""

        def call() -> T:
            with open(f"/proc/{self.process.pid}/ns/net") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return function()

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(call).result()


def remove_cgroup(group: Path) -> bool:
    """Fails while the kernel is still ending its processes."""
    try:
        for directory, _, _ in os.walk(group, topdown=False):
            os.rmdir(directory)
    except OSError:
        return False
    return True
