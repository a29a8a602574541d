"""Ferrokeeper knows every system property, four-letter command and metric that the jar of a Java release names.

To cover a new release, add it to `harness.java.VERSIONS`.
"""

import re
import struct
import zipfile

import pytest

from harness import java
from harness.project import FERROKEEPER

pytestmark = pytest.mark.java

# The size of an entry in a class file's constant pool, by tag; the others have 5 bytes. A UTF8 entry has a length field.
ENTRY_BYTES = {5: 9, 6: 9, 7: 3, 8: 3, 15: 4, 16: 3, 19: 3, 20: 3}
UTF8, STRING, LONG, DOUBLE = 1, 8, 5, 6


@pytest.fixture(params=java.VERSIONS)
def jar(request):
    jars = java.classpath(request.param, logging=False).split(":")
    return next(jar for jar in jars if jar.endswith(f"/zookeeper-{java.VERSIONS[request.param]}.jar"))


@pytest.fixture
def server(start_server):
    return start_server({"4lw.commands.whitelist": "mntr"}, "ferrokeeper")


def test_system_properties(jar, server, sandbox):
    # The embedded server is a library for Java programs.
    names = literals(jar, r"(server(?!/embedded/)|audit|metrics|common)/.*", r"zookeeper(\.[\w-]+)+")
    flags = " ".join(f"-D{name}=1" for name in names | {"zookeeper.nonsense"})
    done = sandbox.run([FERROKEEPER, "config", "check", server.config], env={"JVMFLAGS": flags}, check=False)
    assert set(re.findall(r"-D(\S+): unknown property", done.stdout + done.stderr)) == {"zookeeper.nonsense"}


def test_four_letter_commands(jar, server):
    """A known command gets a response, if only that it is not whitelisted. An unknown one gets none."""
    commands = literals(jar, "server/command/FourLetterCommands", "[a-z]{4}") - {"true"}
    assert {command for command in commands | {"none"} if not server.four_letter(command)} == {"none"}


def test_metrics(jar, server):
    mntr = server.four_letter("mntr")
    names = literals(jar, "server/ServerMetrics", r"[a-z]+(_\w+)*")
    # These are printed for each namespace or learner, and so not at all here.
    names = {name for name in names if not re.fullmatch(r"\w+_per_namespace|learner_handler_qp_\w+", name)}
    assert {name for name in names if not re.search(rf"^zk_(\w+_)?{name}\t", mntr, re.M)} == set()


def literals(jar, classes, pattern):
    """The string literals that match `pattern`, in the classes whose paths match `classes`."""
    with zipfile.ZipFile(jar) as archive:
        names = [name for name in archive.namelist() if re.fullmatch(rf"org/apache/zookeeper/({classes})\.class", name)]
        found = {text for name in names for text in string_literals(archive.read(name)) if re.fullmatch(pattern, text)}
    assert len(found) >= 10, f"{jar} has only {found} in {classes}"
    return found


def string_literals(class_file):
    texts, strings = {}, []
    offset, index = 10, 1
    while index < struct.unpack_from(">H", class_file, 8)[0]:
        tag, value = struct.unpack_from(">BH", class_file, offset)
        if tag == UTF8:
            texts[index] = class_file[offset + 3 : offset + 3 + value].decode(errors="replace")
        elif tag == STRING:
            strings.append(value)
        offset += 3 + value if tag == UTF8 else ENTRY_BYTES.get(tag, 5)
        index += 2 if tag in (LONG, DOUBLE) else 1
    return {texts[index] for index in strings}
