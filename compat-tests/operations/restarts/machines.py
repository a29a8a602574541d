"""Members with TLS and SASL, each with its own network, /etc/hosts and files. The caller must be in new namespaces."""

import json
import shutil
import signal
from typing import Any

from ensemble.faults.network import Network
from harness import firewall, jaas
from harness.authority import Authority
from harness.ensemble import Ensemble, Member
from harness.project import FERROKEEPER
from harness.sandbox import Sandbox
from harness.types import JsonObject, Settings, StrPath, Word, required
from harness.wire import Address

QUORUM, ELECTION = 2888, 3888
SASL = {f"quorum.auth.{key}": "true" for key in ("enableSasl", "learnerRequireSasl", "serverRequireSasl")}


class Machine(Member):
    def __init__(self, *arguments: Any, authority: Authority) -> None:
        super().__init__(*arguments, port=2181)
        self.authority, self.ip = authority, Network.address(self.sid)
        self.keys, self.trusted = self.directory / "keys.pem", self.directory / "trusted.pem"
        self.hosts = self.write("hosts", "".join(f"{Network.address(sid)} zk{sid}\n" for sid in range(1, 6)))
        self.renew_certificate(authority)
        shutil.copy(authority.certificate, self.trusted)
        self.settings = {"ssl.quorum.keyStore.location": self.keys, "ssl.quorum.trustStore.location": self.trusted}
        self.flags = [jaas.members_flag(self.directory)]
        self.jaas = self.directory / "jaas.conf"

    @property
    def line(self) -> str:
        return f"server.{self.sid}=zk{self.sid}:{QUORUM}:{ELECTION};{self.ip}:{self.port}"

    @property
    def address(self) -> Address:
        return self.ip, self.port

    def command(self) -> list[StrPath]:
        with_hosts = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', self.hosts]
        without_privileges = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"]
        return [*Network.enter(self.sid), *with_hosts, *without_privileges, *super().command()]

    def renew_certificate(self, authority: Authority, names: str | None = None, **options: Any) -> None:
        authority.issue("member", names or f"IP:{self.ip},DNS:zk{self.sid}", **options).replace(self.keys)

    def reload_certificates(self) -> None:
        required(self.process).send_signal(signal.SIGHUP)
        self.wait_log("are reloaded")

    def block(self, port: int, source: Machine | None = None, action: str = "DROP") -> None:
        """Blocks new connections to this machine. The existing ones go on."""
        rule = f"-A INPUT -s {source.ip if source else '0/0'} -p tcp --syn --dport {port} -j {action}"
        firewall.run(*Network.enter(self.sid), "iptables", *rule.split())


class Machines(Ensemble[Machine]):
    member = Machine


def start(sandbox: Sandbox, count: int, settings: Settings, is_on_tmpfs: bool) -> Machines:
    Network(range(1, count + 1))
    settings = {"sslQuorum": "true"} | SASL | settings
    kinds = ["ferrokeeper"] * count
    ensemble = sandbox.ensemble(kinds, settings=settings, start=False, cls=Machines, authority=Authority(sandbox))
    if is_on_tmpfs:
        ensemble[1].data.mkdir()
        sandbox.run(["mount", "-t", "tmpfs", "-o", "nr_inodes=200", "tmpfs", ensemble[1].data])
        sandbox.on_close(sandbox.run, ["umount", "--lazy", ensemble[1].data])
        sandbox.on_close(ensemble.kill)
    return ensemble.start()


def verdict(sandbox: Sandbox, ensemble: Ensemble, *options: Word) -> tuple[bool, JsonObject]:
    """Whether `ferrokeeper ensemble` succeeds, and its output."""
    command = [FERROKEEPER, "ensemble", "--server", ensemble.connect_string, "--output", "json", *options]
    done = sandbox.run(command, check=False)
    return done.returncode == 0, json.loads(done.stdout)


def notes(output: JsonObject) -> str:
    return "\n".join(f"{note['severity']} {', '.join(note['about'])}: {note['text']}" for note in output["notes"])


def may_stop(output: JsonObject) -> set[int]:
    return {member["id"] for member in output["members"] if member["restart"] == "may stop"}
