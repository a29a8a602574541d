"""A Kerberos realm for tests: MIT's KDC on a loopback port."""

import os
from pathlib import Path
from typing import Unpack

from harness.ports import free_port
from harness.sandbox import RunOptions, Sandbox
from harness.types import Word
from harness.waiting import eventually

REALM = "EXAMPLE.ORG"

KRB5_CONF = """\
[libdefaults]
    default_realm = {realm}
    dns_lookup_kdc = false
    dns_lookup_realm = false
    rdns = false
    dns_canonicalize_hostname = false
    udp_preference_limit = 1
    {more}
[realms]
    {realm} = {{
        kdc = 127.0.0.1:{port}
    }}
[domain_realm]
    localhost = {realm}
"""
KDC_CONF = """\
[kdcdefaults]
    kdc_listen = 127.0.0.1:{port}
    kdc_tcp_listen = 127.0.0.1:{port}
[realms]
    {realm} = {{
        database_name = {directory}/principal
        key_stash_file = {directory}/stash
        acl_file = {directory}/acl
        supported_enctypes = aes256-cts:normal aes128-cts:normal aes256-sha2:normal aes128-sha2:normal
        max_life = 1d
    }}
[logging]
    kdc = FILE:{directory}/kdc.log
    default = FILE:{directory}/other.log
"""


class Kdc:
    """Runs until the sandbox closes."""

    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox
        self.directory = sandbox.directory("kdc")
        self.port = free_port()
        self.conf = self.write_krb5_conf(self.directory)
        profile = self.directory / "kdc.conf"
        profile.write_text(KDC_CONF.format(realm=REALM, port=self.port, directory=self.directory))
        self.env = {
            "KRB5_CONFIG": self.conf,
            "KRB5_KDC_PROFILE": profile,
            "PATH": os.environ["PATH"] + ":/usr/sbin:/sbin",
        }
        self.run("kdb5_util", "create", "-s", "-r", REALM, "-P", "master-password")
        self.process = sandbox.spawn(["krb5kdc", "-n", "-r", REALM], env=self.env)
        log = self.directory / "kdc.log"

        def serves() -> bool:
            assert self.process.poll() is None, "the KDC exited"
            return log.exists() and "commencing operation" in log.read_text()

        eventually("the KDC to serve", serves)

    def write_krb5_conf(self, directory: Path, more: str = "") -> Path:
        """Writes a configuration for the realm's clients and services, and returns its path."""
        path = directory / "krb5.conf"
        path.write_text(KRB5_CONF.format(realm=REALM, port=self.port, more=more))
        return path

    def run(self, *command: Word, **options: Unpack[RunOptions]) -> None:
        self.sandbox.run(command, env=self.env, **options)

    def admin(self, *queries: str) -> None:
        self.run("kadmin.local", "-r", REALM, input="".join(f"{query}\n" for query in queries))

    def keytab(self, name: str, *principals: str, enctype: str | None = None) -> Path:
        """Adds new keys of these principals to a keytab, and returns its path. Creates what does not exist."""
        path = self.directory / f"{name}.keytab"
        option = f"-e {enctype}:normal" if enctype else ""
        for principal in principals:
            self.admin(f"addprinc -randkey {principal}", f"ktadd -k {path} {option} {principal}")
        assert path.exists()
        return path
