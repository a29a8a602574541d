"""Builds the C client with TLS from Debian's source package. Debian's own build has no TLS."""

from pathlib import Path

from harness import java
from harness.project import cached
from harness.sandbox import Sandbox
from harness.types import Word

UNITS = ["zookeeper", "mt_adaptor", "recordio", "zk_log", "zk_hashtable", "addrvec"]
UNITS += ["hashtable/hashtable", "hashtable/hashtable_itr"]
# What the client's configure script would find on Linux.
FEATURES = ["ARPA_INET_H", "NETDB_H", "NETINET_IN_H", "POLL", "SYS_SOCKET_H", "SYS_TIME_H", "UNISTD_H", "OPENSSL_H"]
# OpenSSL 3 has no `FIPS_mode`.
CONFIG_H = '#define PACKAGE_STRING "zookeeper C client"\n#define FIPS_mode() 0\n'


def with_tls(sandbox: Sandbox) -> list[Word]:
    """The options with which a program is compiled against that client."""

    def build(directory: Path) -> None:
        source = download_source(sandbox)
        client = source / "zookeeper-client/zookeeper-client-c"
        schema = source / "zookeeper-jute/src/main/resources/zookeeper.jute"
        jute = ["java", "-cp", java.classpath(), "org.apache.jute.compiler.generated.Rcc"]
        sandbox.run([*jute, "-l", "c", schema], cwd=directory)
        (directory / "config.h").write_text(CONFIG_H)
        options = ["-w", "-DTHREADED", "-D_GNU_SOURCE", *(f"-DHAVE_{name}" for name in FEATURES)]
        sources = ["zookeeper.jute.c", *(client / f"src/{unit}.c" for unit in UNITS)]
        sandbox.run(["cc", "-c", *options, "-I.", f"-I{client}/include", *sources], cwd=directory)

    objects = cached("c-client", (UNITS, FEATURES, CONFIG_H), build).glob("*.o")
    return ["-DHAVE_OPENSSL_H", *objects, "-lssl", "-lcrypto", "-lm"]


def download_source(sandbox: Sandbox) -> Path:
    """Uses the machine's mirrors with lists of its own, because few machines have `deb-src` entries."""
    directory = sandbox.directory("source")
    template = "deb-src $(REPO_URI) $(RELEASE) $(COMPONENT)"
    selection = ["Created-By: Packages", "Label: Debian", "Component: main"]
    entries = sandbox.run(["apt-get", "indextargets", "--format", template, *selection]).stdout
    (directory / "sources.list").write_text(entries)
    (directory / "lists").mkdir()
    settings = {
        "Dir::Etc::SourceList": directory / "sources.list",
        "Dir::Etc::SourceParts": "/dev/null",
        "Dir::State::Lists": directory / "lists",
        "Dir::Cache": directory,
    }
    apt_get = ["apt-get", *(f"--option={key}={value}" for key, value in settings.items())]
    sandbox.run([*apt_get, "update"])
    sandbox.run([*apt_get, "source", "--download-only", "zookeeper"], cwd=directory)
    [archive] = directory.glob("zookeeper_*.orig.tar.?z")
    sandbox.run(["tar", "--extract", "--strip-components=1", "--file", archive], cwd=directory)
    return directory
