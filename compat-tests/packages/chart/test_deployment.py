"""The Helm chart on a real node, mostly by the handbook's commands, while a client holds a lock and writes."""

import itertools
import json
import os
import re
import shutil
import textwrap
from pathlib import Path

import pytest

from ensemble.upgrade.previous import git, previous_commit, previous_release
from harness.authority import NEW_KEY, Authority
from harness.project import FERROKEEPER
from harness.sandbox import Crashed, Sandbox
from harness.server import ferrokeeper
from harness.waiting import eventually
from operations.handbook.pages import HANDBOOK, blocks
from packages.chart.cluster import NODE_ADDRESS, Cluster
from packages.chart.helm import package, render
from packages.chart.release import CLUSTER_PATIENCE, HISTORY_CHANGED, REGISTRY, Release, Witness, wait_until
from packages.chart.values import VALUES
from packages.docker import Docker

pytestmark = [
    pytest.mark.release,
    pytest.mark.micromamba,
    pytest.mark.openssl,
    pytest.mark.docker,
    pytest.mark.kubelet,
    pytest.mark.slow,
    pytest.mark.timeout(5400),  # one test may build the previous release
    pytest.mark.xdist_group("docker"),
]

DRY_RUN = ["apply", "--dry-run=server", "--validate=strict", "--filename=-"]
CLIENT_AUTH = {
    "enabled": True,
    "clientUser": "ann",
    "clientPassword": "a",
    "serverUsers": "ann",
    "serverPasswords": "a",
}
QUORUM_AUTH = {
    "enabled": True,
    "learnerUser": "old",
    "learnerPassword": "OLD",
    "serverUsers": "old",
    "serverPasswords": "OLD",
}
# A scheduled job would run at a different step in each run of a test.
MANUAL_BACKUP = {"enabled": True, "suspend": True}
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
def cluster(module_sandbox, docker_environment, image):
    """The node has the image under the name that the packaged chart asks for, and under that of a clone's."""
    if directory := os.environ.get("RELEASE"):
        [chart] = Path(directory).absolute().glob("ferrokeeper-*-chart.tgz")
    else:
        chart = package(module_sandbox, f"{REGISTRY}/owner/repository")
    [default] = set(re.findall(r"image: (\S+)", render(module_sandbox, {}, chart=chart)))

    cluster = Cluster(Docker(module_sandbox, docker_environment), chart)
    cluster.load(image, default, f"{REGISTRY}/ferrokeeper:{ferrokeeper('--version').split()[1]}")
    for kind, plural in (("ServiceMonitor", "servicemonitors"), ("PrometheusRule", "prometheusrules")):
        cluster.kubectl("apply", "--filename=-", input=CUSTOM_RESOURCE.format(kind=kind, plural=plural))
        cluster.kubectl("wait", "--for=condition=established", f"crd/{plural}.monitoring.coreos.com")
    return cluster


@pytest.fixture
def release(sandbox, cluster):
    return Release(sandbox, cluster)


def commands(heading):
    """The shell blocks below a heading of the pages on Kubernetes. The node already has the image."""
    pages = "".join(page.read_text() for page in HANDBOOK.glob("kubernetes*.md"))
    _, below = pages.split(f"# {heading}\n")
    section = below.split("\n#")[0]
    section = re.sub(r"(?m)^docker build .*\n", "", section).replace("REGISTRY", REGISTRY).replace("CHART", '"$CHART"')
    return [textwrap.dedent(code).strip() for code in re.findall(r"(?s)```sh\n(.*?)```", section)]


def follow(release, heading):
    [script] = commands(heading)
    return release.shell(script).stdout


def in_restore_pod(release, script):
    start, _ = commands("Restore a subtree from the backup")
    release.shell(start, input=f"set -e\n{script}\n")
    release.kubectl("delete", "job", "restore")


@pytest.mark.parametrize("name", VALUES)
def test_api_server_accepts_the_objects(sandbox, cluster, name):
    cluster.kubectl(*DRY_RUN, input=render(sandbox, VALUES[name]))


def test_api_server_refuses_an_unknown_field(sandbox, cluster):
    """Shows that the test above can fail."""
    misspelled = render(sandbox, {}).replace("podManagementPolicy", "podManagement")
    assert 'unknown field "spec.podManagement"' in cluster.kubectl(*DRY_RUN, input=misspelled, check=False).stderr


def test_killed_container_fails_its_test(cluster):
    with pytest.raises(Crashed, match="zk-0 exited with status 137"), Sandbox("killed") as sandbox:
        release = Release(sandbox, cluster)
        release.install(1)
        before = release.containers()
        id = before["zk-0"].removeprefix("containerd://")
        release.run("--mount", "ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGKILL", id)
        wait_until("the next container", lambda: release.containers() != before)
    shutil.rmtree(sandbox.path)


def test_grows_and_shrinks(release):
    with_helm, _ = commands("Install the Helm chart")
    release.shell(with_helm)
    release.wait_size(3)
    original, witness = release.containers(), Witness(release)
    assert "HEALTHY" in follow(release, "Check the health, and run other tools")

    follow(release, "Scale up or down")
    release.wait_size(5)
    witness.check()
    release.run("helm", "rollback", "zk", "1")
    release.wait_size(3)
    witness.check()
    assert release.containers() == original, "a pod was restarted"

    # A deleted pod returns as the same member, and so does one without its data, and a member that was removed.
    release.kubectl("delete", "pod", "zk-1")
    release.wait_size(3)
    release.lose_volumes("data-zk-0")
    release.kubectl("delete", "pod", "zk-0")
    release.wait_size(3)
    for size in (4, 1):
        release.install(size)
        witness.check()


def test_scaling_down_fails_while_no_pod_responds(release):
    """No scheduler has this name, so the members' pods stay pending. The job's pod runs."""
    values = json.dumps(release.values | {"schedulerName": "none"})
    release.run("helm", "install", "zk", release.cluster.chart, "--values=-", input=values)
    # The job runs in every rollback. This one deletes no pod.
    release.run("helm", "rollback", "zk", "1")

    release.failing_jobs = ("zk-shrink",)
    scale_down = ["helm", "upgrade", "zk", release.cluster.chart, "--reuse-values", "--set=replicaCount=1"]
    assert release.run(*scale_down, check=False, patience=CLUSTER_PATIENCE).returncode != 0
    assert "--no-hooks" in release.kubectl("logs", "job/zk-shrink")
    assert release.get("statefulset/zk", "{.spec.replicas}") == "3"
    release.run(*scale_down, "--no-hooks")
    assert release.get("statefulset/zk", "{.spec.replicas}") == "1"


def test_installs_from_a_clone(release):
    follow(release, "Install from a clone")
    release.wait_size(3)


def test_ten_rollouts(release, record_property):
    """A member that waits for the DNS cache closes its connections, which it holds during a hand-over."""
    _, without_helm = commands("Install the Helm chart")
    release.shell(without_helm)
    release.wait_size(3)
    witness = Witness(release)
    for _ in range(10):
        before = set(release.containers().values())
        follow(release, "Restart or upgrade")
        assert not before & set(release.containers().values())
        witness.check()

    elections = release.elections()
    assert len(elections) >= 10
    record_property("longest_ms_without_a_leader", max(ms for ms, _ in elections))
    assert {closed for _, closed in elections} == {0}


def test_evictions_as_fast_as_the_budget_allows_keep_the_quorum(sandbox, cluster, release, record_property):
    name_servers = cluster.add_name_server(sandbox)
    release.install(3)
    witness = Witness(release)

    def look_up(pod):
        """The address that each name server has. Asking also fills their caches, as the pods' clients would."""
        command = ["busybox", "nslookup", "-type=a", release.host(pod)]
        responses = (release.run(*command, server, check=False).stdout for server in name_servers)
        return ["".join(re.findall(r"(?m)^Address: (\S+)", response)) for response in responses]

    outdated = []
    order = ["zk-2", "zk-0", "zk-1"] * 2
    wait_until("the first eviction", lambda: release.evict(order[0]))
    for previous, pod in itertools.pairwise(order):
        eventually(f"{pod} to go", lambda: look_up(previous) and release.evict(pod), CLUSTER_PATIENCE, interval=1)
        if set(look_up(previous)) != {release.get(f"pod/{previous}", "{.status.podIP}")}:
            outdated.append(previous)
    release.wait_size(3)

    elections = release.elections()
    record_property("longest_ms_without_a_leader", max(ms for ms, _ in elections))
    assert (outdated, {closed for _, closed in elections}) == ([], {0}), elections
    witness.check()


def test_pods_are_ready_beside_one_that_is_down_and_after_a_restart_of_all(release):
    release.install(3)
    release.exec("zk-0", "zkCli.sh", "create", "/kept")
    probe = json.loads(release.get("pod/zk-0", "{.spec.containers[0].readinessProbe.exec.command}"))

    def take_down(pod):
        """The next pod cannot mount its volume, until the function that this returns is called."""
        volume, away = release.volumes / f"data-{pod}", release.volumes / f"away-{pod}"
        volume.rename(away)
        release.kubectl("delete", "pod", pod)
        return lambda: away.rename(volume)

    bring_back_third = take_down("zk-2")
    for pod in ("zk-0", "zk-1"):
        assert release.exec(pod, *probe) == "ready"

    bring_back_second = take_down("zk-1")
    wait_until("the probe to fail without a quorum", lambda: not release.exec("zk-0", *probe, check=False))
    bring_back_second()
    wait_until("two ready pods", lambda: release.ready_pods() == ["zk-0", "zk-1"])

    bring_back_third()
    release.kubectl("delete", "pods", "--all")
    wait_until("three ready pods", lambda: len(release.ready_pods()) == 3)
    assert release.children("zk-2", "/") == ["kept", "zookeeper"]


def test_connect_string_of_the_solr_cloud_reaches_every_pod(release):
    """Neither Solr nor its operator runs here. Solr's status page sends these commands."""
    [example] = [block for block in blocks(HANDBOOK / "kubernetes.md") if "kind: SolrCloud" in block.code]
    servers = re.search(r"internalConnectionString: (\S+)", example.code)[1].split(",")
    release.install(3)
    assert len(set(servers)) == 3
    for server in servers:
        ask = lambda word: release.exec("zk-0", "sh", "-c", f"echo {word} | nc {server.replace(':', ' ')}")
        assert ask("ruok") == "imok" and "zk_server_state" in ask("mntr") and "clientPort=2181" in ask("conf")


def test_upgrade_from_the_previous_release_and_rollback(sandbox, cluster, docker, release):
    previous, source, tag = previous_release(), sandbox.directory("previous"), docker.tag("previous")
    git("archive", f"--output={source}.tar", previous.commit or previous_commit())
    sandbox.run(["tar", "-xf", f"{source}.tar"], cwd=source)
    docker.build_image(tag, program=previous.binary, sources=source)
    cluster.load(tag, f"{REGISTRY}/ferrokeeper:previous")
    images = lambda: set(release.get("pods", "{.items[*].spec.containers[?(@.name=='zookeeper')].image}").split())

    release.values |= {"backup": MANUAL_BACKUP, "auth": {"quorum": QUORUM_AUTH}}
    release.install(3, source / "docker/helm", image={"registry": REGISTRY, "tag": "previous"})
    old_images, witness = images(), Witness(release)
    release.back_up()

    release.run("helm", "upgrade", "zk", release.cluster.chart, "--reuse-values", "--set=image.tag=")
    release.wait_size(3)
    assert not images() & old_images
    assert release.get("statefulset/zk", "{.spec.minReadySeconds}") == "35"
    witness.check()
    assert "another history" not in release.back_up()

    release.run("helm", "rollback", "zk", "1")
    release.wait_size(3)
    assert images() == old_images
    witness.check()
    release.back_up()


def test_syncs_as_under_argo_cd(release):
    release.values |= {
        "auth": {"client": CLIENT_AUTH},
        "backup": MANUAL_BACKUP,
        "dataLogDir": "/log",
        "configuration": "dataDir=/bitnami/zookeeper/data\nserver.9=old:2888:3888\n4lw.commands.whitelist=srvr\n"
        "# A comment.\nmaxClientCnxns = 77",
    }
    release.sync(2)
    first = release.containers()["zk-0"]
    assert "maxClientCnxns=77" in release.conf("zk-0")
    assert "server.9 is ignored" in release.kubectl("logs", "zk-0")
    assert any(release.volumes.glob("data-log-zk-0/version-2/log.*"))
    release.back_up()

    # This needs the password that the pods have had since the first sync.
    release.sync(1)
    assert release.containers() == {"zk-0": first}, "a pod was restarted"


def test_backup_restores_a_subtree_and_fills_a_new_installation(sandbox, cluster, release):
    release.install(1, backup={"suspend": True})
    witness = Witness(release)
    release.exec("zk-0", "zkCli.sh", "create", "/kafka", "kept")
    follow(release, "Enable the backup job")
    release.finish_job("first")
    moment = release.exec("zk-0", "sh", "-c", "date -u +%FT%TZ; sleep 1")
    release.exec("zk-0", "zkCli.sh", "delete", "/kafka")

    _, restore = commands("Restore a subtree from the backup")
    in_restore_pod(release, restore.replace("15m", moment))
    assert release.exec("zk-0", "zkCli.sh", "get", "/kafka").endswith("kept")
    witness.check()
    release.back_up()

    new = Release(sandbox, cluster)
    sandbox.run(["cp", "--archive", release.volumes / "zk-backup", new.volumes])
    new.install(1, backup=MANUAL_BACKUP)
    # The schedule may start a job before the operator has restored anything.
    assert new.back_up_once() == {"history": HISTORY_CHANGED}
    [fill] = commands("Fill a new installation")
    compare, clear = commands("The job reports another history")
    in_restore_pod(new, f"{compare}\n{fill}\n{clear}")
    assert new.exec("zk-0", "zkCli.sh", "get", "/kafka").endswith("kept")
    assert "history has changed" not in new.back_up()


def test_upload_goes_on_while_a_changed_history_fails_the_job(sandbox, cluster, release):
    """rclone's remote is a directory on the backup's volume. operations/handbook tests the job with S3."""
    image = f"{REGISTRY}/rclone:1"
    cluster.load_rclone_image(image)
    release.install(1, backup=MANUAL_BACKUP | {"upload": {"image": image}})
    release.exec("zk-0", "zkCli.sh", "create", "/kafka", "kept")
    (sandbox.path / "rclone.env").write_text(
        "RCLONE_CONFIG_VAULT_TYPE=alias\nRCLONE_CONFIG_VAULT_REMOTE=/backup/bucket\n"
    )
    [enable] = commands("Upload to a bucket")
    release.shell(f"cd {sandbox.path}\n{enable}")
    assert "uploaded: 2 of the files" in release.back_up()
    [prefix] = (release.volumes / "zk-backup/bucket").iterdir()

    release.lose_volumes("data-zk-0")
    release.kubectl("delete", "pod", "zk-0")
    release.wait_size(1)
    # The job may find the pod's former address in the DNS cache.
    address, name = release.get("pod/zk-0", "{.status.podIP}"), release.host("zk-0")
    wait_until("the new address", lambda: address in release.exec("zk-0", "nslookup", "-type=a", name, check=False))
    for _ in range(2):
        assert release.back_up_once() == {"history": HISTORY_CHANGED, "upload": 0}
    assert len(list(prefix.parent.iterdir())) == 2

    dump = release.run(FERROKEEPER, "tree", "dump", "/", "--from", prefix).stdout
    release.kubectl("exec", "-i", "zk-0", "--", "ensemble.sh", "admin", "tree", "load", input=dump)
    assert release.exec("zk-0", "zkCli.sh", "get", "/kafka").endswith("kept")


def test_recovers_after_most_volumes_are_lost(release):
    release.install(3, backup=MANUAL_BACKUP)
    release.exec("zk-2", "zkCli.sh", "create", "/kept")
    release.back_up()
    recover, _ = commands("The quorum is lost")
    assert "the quorum is not lost" in release.shell(recover, input="yes\n", check=False).stderr

    release.lose_volumes("data-zk-0", "data-zk-1")
    release.kubectl("delete", "pod", "zk-0", "zk-1", "--wait=false")
    wait_until("the quorum to be lost", lambda: "not currently serving" in release.conf("zk-2"))
    # The exit status is that of a process in a container that ends.
    assert "restarting the container" in release.shell(recover, input="yes\n", check=False).stderr

    release.wait_size(3)
    for pod in release.containers():
        assert release.children(pod, "/") == ["kept", "zookeeper"]
    release.exec("zk-0", "zkCli.sh", "create", "/later")
    # The survivor's log reaches back to the first backup, so the job continues that backup.
    assert "this backup continues" in release.back_up()
    for path in ("/kept", "/later"):
        release.run(FERROKEEPER, "tree", "dump", path, "--from", release.volumes / "zk-backup/data")


def test_second_survivor_joins_the_recovered_pod(release):
    release.install(5)
    release.exec("zk-4", "zkCli.sh", "create", "/kept")
    release.lose_volumes("data-zk-0", "data-zk-1", "data-zk-3")
    release.kubectl("delete", "pod", "zk-0", "zk-1", "zk-3", "--wait=false")
    for pod in ("zk-2", "zk-4"):
        wait_until("the quorum to be lost", lambda: "not currently serving" in release.conf(pod))

    first, second = commands("The quorum is lost")
    if "is ahead" in release.shell(first, input="no\n", check=False).stderr:
        first, second = first.replace("zk-2", "zk-4"), second.replace("zk-4", "zk-2")
    assert "restarting the container" in release.shell(first, input="yes\n", check=False).stderr
    wait_until("the empty pods to join", lambda: "server." in release.conf("zk-0"))

    # The script refuses while a pod that has only just joined cannot tell its ensemble.
    def declined():
        done = release.shell(second, input="no\n", check=False)
        return "not confirmed" in done.stderr and done.stdout

    shown = wait_until("the script to ask", declined)
    assert len(re.findall(r"(?m)^server \d.*: \d+ znodes up to zxid \w+, last written at", shown)) == 2, shown
    assert "will join" in release.shell(second, input="yes\n", check=False).stdout

    release.wait_size(5)
    for pod in release.containers():
        assert release.children(pod, "/") == ["kept", "zookeeper"]


@pytest.mark.parametrize("directories", [["version-2"], ["version-2", "ferrokeeper"]], ids=["java", "ferrokeeper"])
def test_starts_on_the_volumes_of_bitnamis_chart(sandbox, release, directories):
    """Those claims have the same names as this chart's, and no `conf`. The first pod lacks an acknowledged write."""
    ensemble = sandbox.ensemble(["ferrokeeper"] * 3)
    session = ensemble.leader().session()
    session.create("/earlier")
    ensemble.wait_equal_zxid()
    ensemble[1].kill()
    session.create("/later")
    ensemble.kill()
    for member in ensemble:
        data = release.volumes / f"data-zk-{member.sid - 1}/data"
        for name in directories:
            shutil.copytree(member.data / name, data / name)
        shutil.copy(member.data / "myid", data)
        sandbox.run(["chown", "-R", "1001:1001", data])

    release.install(3)
    for pod in release.containers():
        assert release.children(pod, "/") == ["earlier", "later", "zookeeper"]


def test_volumes_serve_in_another_namespace(sandbox, cluster, release):
    release.install(3)
    release.exec("zk-0", "zkCli.sh", "create", "/kept")
    release.remove_pods()

    restored = Release(sandbox, cluster)
    sandbox.run(["cp", "--archive", *release.volumes.glob("data-zk-*"), restored.volumes])
    restored.install(3)
    restored.install(4)
    assert all(f".{restored.namespace}.svc." in line for line in restored.voters())
    assert restored.children("zk-3", "/") == ["kept", "zookeeper"]


def assert_upgrade_is_refused(release, values):
    done = release.run("helm", "upgrade", "zk", release.cluster.chart, "--reuse-values", f"--set={values}", check=False)
    assert "change-the-security-between-members" in done.stderr, values


def test_security_between_members_changes_in_steps(release):
    function, password, tls, _ = commands("Change the security between members")
    release.install(3, auth={"quorum": QUORUM_AUTH})
    witness = Witness(release)
    for values in (
        "auth.quorum.learnerPassword=NEW,auth.quorum.serverPasswords=NEW",
        "auth.quorum.learnerUser=new,auth.quorum.serverUsers=new",
        "auth.quorum.enabled=false",
        "tls.quorum.enabled=true,tls.quorum.autoGenerated=true",
    ):
        assert_upgrade_is_refused(release, values)

    for steps in (password, tls):
        release.shell(f"{function}\n{steps}")
        release.wait_size(3)
        witness.check()
    files = release.exec("zk-0", "sh", "-c", "cd $ZOO_CONF_DIR; cat jaas.conf zoo.cfg")
    assert re.findall(r'"OLD"|portUnification|sslQuorum=\w+', files) == ["sslQuorum=true"]
    assert_upgrade_is_refused(release, "tls.quorum.enabled=false")


def test_security_between_members_changes_at_once(release):
    function, *_, at_once = commands("Change the security between members")
    release.install(3)
    witness = Witness(release)
    values = ",".join(f"auth.quorum.{key}={value}" for key, value in QUORUM_AUTH.items())
    assert_upgrade_is_refused(release, values)
    witness.check()
    release.shell(f"{function}\n{at_once.replace('VALUES', values)}")
    release.wait_size(3)
    assert "QuorumLearner" in release.exec("zk-0", "sh", "-c", "cat $ZOO_CONF_DIR/jaas.conf")
    assert witness.acknowledged.copy() <= set(release.children("zk-0", "/witness"))


def test_jobs_use_tls_with_a_key_store_that_names_no_pod(sandbox, release):
    authority, password = Authority(sandbox), "with space"
    store = authority.issue("own", "DNS:zk.example.org")
    authority.openssl("pkcs12", "-export", "-in", store, "-out", "keys.p12", "-passout", f"pass:{password}")
    files = [f"--from-file={authority.directory / name}" for name in ("keys.p12", "ca.pem")]
    release.kubectl("create", "secret", "generic", "own", *files)
    client = {"enabled": True, "auth": "need", "existingSecret": "own", "keystorePassword": password}
    client |= {"existingSecretKeystoreKey": "keys.p12", "existingSecretTruststoreKey": "ca.pem"}
    client["truststorePassword"] = "unused"
    hooks = lambda: "".join(log.read_text() for log in release.logs.glob("*shrink*"))

    release.install(3, backup=MANUAL_BACKUP)
    growth = "--set=replicaCount=4,tls.client.enabled=true,tls.client.autoGenerated=true"
    refused = release.run("helm", "upgrade", "zk", release.cluster.chart, "--reuse-values", growth, check=False)
    assert "upgrade in two steps" in refused.stderr
    # This hook meets pods without TLS.
    release.install(2, tls={"client": client})
    assert "using TLS" not in hooks()

    # Nothing but a four-letter command fits into a plaintext connection between pods.
    drop = "iptables --append INPUT ! --in-interface lo --protocol tcp --dport 2181 --match length --length 90: --jump DROP"
    release.run("--mount", "sh", "-ec", f"for pod in /run/netns/*; do nsenter --net=$pod {drop}; done")
    release.back_up()
    release.install(1)
    assert "using TLS" in hooks()


def test_pod_and_job_say_what_to_set_if_the_certificate_is_only_for_servers(sandbox, release):
    authority = Authority(sandbox)
    request = ["req", "-x509", *NEW_KEY, "-keyout", "tls.key", "-out", "tls.crt", "-subj", "/CN=own"]
    authority.openssl(*request, "-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "extendedKeyUsage=serverAuth")
    files = {"tls.key": "tls.key", "tls.crt": "tls.crt", "ca.crt": "ca.pem"}
    options = [f"--from-file={key}={authority.directory / name}" for key, name in files.items()]
    release.kubectl("create", "secret", "generic", "own", *options)
    client = {"enabled": True, "auth": "need", "existingSecret": "own"}

    release.apply(1, backup=MANUAL_BACKUP, tls={"client": client})
    release.wait_rollout()
    in_pod = release.run("kubectl", "exec", "zk-0", "--", "ensemble.sh", "admin", "ensemble", check=False)
    assert in_pod.returncode != 0 and "a-pod-or-job-cannot-use-tls" in in_pod.stderr
    in_restore_pod(
        release,
        "if ensemble.sh admin backup /backup/data 2> /tmp/log; then exit 1; fi; grep a-pod-or-job-cannot-use-tls /tmp/log",
    )
    release.exec("zk-0", "ferrokeeper", "help", "kubernetes-security", "a-pod-or-job-cannot-use-tls")
    release.install(1, tls={"client": client | {"auth": "want"}})
    # The first attempt may find the pod's former address in the DNS cache.
    release.failing_jobs = ("by-hand",)
    assert "using TLS" in release.back_up()


@pytest.mark.tcpdump
def test_pods_send_the_password_only_with_tls(sandbox, cluster, release):
    capture = sandbox.path / "pods.pcap"
    command = ["tcpdump", "--interface=cni0", "-Z", "root", "--packet-buffered", "-w", capture, "port 2181"]
    sandbox.spawn([*cluster.enter, *command], log="tcpdump")
    eventually("the capture", lambda: "listening on" in (sandbox.path / "tcpdump.log").read_text())

    client = {"enabled": True, "auth": "need", "autoGenerated": True}
    release.install(3, tls={"client": client}, auth={"super": {"password": "very-secret"}})
    release.admin("zk-1", "top", "--once")
    release.exec("zk-0", "ensemble.sh", "shrink", "2")
    # The pod is no longer listed, so the script adds that pod.
    joined = release.run("kubectl", "exec", "zk-2", "--", "ensemble.sh", "join", "--yes", check=False)
    assert "restarting the container" in joined.stderr
    release.wait_size(3)

    # Shows that the capture is complete, and has what one pod sends to another.
    release.exec("zk-0", "zkCli.sh", "-server", release.host("zk-1"), "create", "/in-the-clear")
    eventually("the last request in the capture", lambda: b"/in-the-clear" in capture.read_bytes())
    assert capture.read_bytes().count(b"very-secret") == 0


def test_sasl_and_tls(release):
    generated = {"enabled": True, "autoGenerated": True}
    release.install(
        3,
        backup=MANUAL_BACKUP,
        metrics={"enabled": True},
        auth={"client": CLIENT_AUTH, "quorum": QUORUM_AUTH},
        tls={"client": generated, "quorum": generated},
    )
    assert "using TLS" in release.back_up()
    release.install(1)
    assert release.children("zk-0", "/") == ["zookeeper"]
    assert "znode_count" in release.exec("zk-0", "wget", "-qO-", "http://localhost:9141/metrics")
    tls = [
        "-Dzookeeper.client.secure=true",
        "-Dzookeeper.ssl.trustStore.location=/certs/client/ca.crt",
        "-Dzookeeper.ssl.trustStore.type=PEM",
    ]
    release.exec("zk-0", "zkCli.sh", "-server", "localhost:3181", *tls, "ls", "/")

    # A renewal: the client port gets the certificate of the quorum port.
    renewed = json.loads(release.get("secret/zk-quorum-crt", "{.data}"))
    release.kubectl("patch", "secret", "zk-client-crt", "--patch", json.dumps({"data": renewed}))
    log = lambda: release.kubectl("logs", "zk-0")
    wait_until("the certificate to be reloaded", lambda: "key and trust stores for clients changed" in log())
    assert not re.search(rf"{NODE_ADDRESS}\b", log()), "a probe was logged"
