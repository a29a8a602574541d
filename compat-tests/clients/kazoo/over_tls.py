"""A pytest plugin for Kazoo's suite, with which all clients connect to the secure port."""

import os
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.testing.common import ManagedZooKeeper
from kazoo.testing.harness import get_global_cluster

# Kazoo's option for each file, and the name of its content.
FILES = {"keyfile": "client_key", "certfile": "client_cert", "ca": "ca_cert"}


@pytest.fixture(autouse=True)
def over_tls(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    real_init = KazooClient.__init__

    def init(client: KazooClient, *arguments: Any, **options: Any) -> None:
        contents = get_global_cluster().get_ssl_client_configuration()
        for option, name in FILES.items():
            (tmp_path / name).write_bytes(contents[name])
            options[option] = str(tmp_path / name)
        real_init(client, *arguments, **options | {"use_ssl": True})

    monkeypatch.setattr(KazooClient, "__init__", init)
    monkeypatch.setattr(ManagedZooKeeper, "address", ManagedZooKeeper.secure_address)
    # An x509 identity would change what the suite expects of ACLs.
    monkeypatch.setenv("JDK_JAVA_OPTIONS", "-Dzookeeper.ssl.clientAuth=none")
    # Kazoo loads the system's authorities for every connection attempt, which takes 0.1 s. After a server's restart,
    # the clients that earlier tests have left running would starve the client under test.
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)
