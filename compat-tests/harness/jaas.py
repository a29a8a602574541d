"""JAAS files."""

from pathlib import Path

from harness.types import StrPath

DIGEST_MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule"
KERBEROS_MODULE = "com.sun.security.auth.module.Krb5LoginModule"


def login(module: str, **options: StrPath) -> str:
    return " ".join([module, "required", *(f'{key}="{value}"' for key, value in options.items())]) + ";"


def digest(**options: StrPath) -> str:
    """`user_NAME=password` for each account of a server; `username` and `password` for a client."""
    return login(DIGEST_MODULE, **options)


def keytab(path: Path, principal: str) -> str:
    options = {"useKeyTab": "true", "storeKey": "true", "useTicketCache": "false"}
    return login(KERBEROS_MODULE, **options, keyTab=path, principal=principal)


def flag(directory: Path, **sections: str) -> str:
    """Writes jaas.conf into the directory, and returns the -D option that names the file."""
    path = directory / "jaas.conf"
    path.write_text("// A comment.\n" + "".join(f"{name} {{ {logins} }};\n" for name, logins in sections.items()))
    return f"-Djava.security.auth.login.config={path}"


def members_flag(directory: Path) -> str:
    """A `flag` for members that log in to each other with one password."""
    return flag(
        directory, QuorumServer=digest(user_member="pw"), QuorumLearner=digest(username="member", password="pw")
    )
