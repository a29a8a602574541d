"""Each client that can speak TLS runs its suite over TLS too, because clients depend on how bytes are grouped."""

import os

import pytest

from harness.authority import Authority
from harness.sandbox import Sandbox
from harness.types import Word


@pytest.fixture
def tls_environment(sandbox: Sandbox) -> dict[str, Word]:
    """The launcher's variables for a run over TLS.

    The client port takes plaintext too, for four-letter commands. A suite that finds TLS_CA connects over TLS, with the
    key and the certificate in the PEM file TLS_IDENTITY.
    """
    authority = Authority(sandbox)
    identity = authority.issue("localhost", "DNS:localhost,IP:127.0.0.1")
    settings = authority.unified_port_settings(identity)
    flags = [os.environ.get("JVMFLAGS", ""), *(f"-Dzookeeper.{key}={value}" for key, value in settings.items())]
    variables = {"JVMFLAGS": " ".join(flags), "TLS_CA": authority.certificate, "TLS_IDENTITY": identity}
    return sandbox.launcher_environment() | variables
