"""The server knows every system property, four-letter word and metric that the jar of a Java release names.

    releases.py BINARY WORK PORT JAR ...

A server that allows only the word mntr has to serve on PORT. Prints what is unknown, and fails if there is any.
"""

import os
import re
import socket
import struct
import subprocess
import sys
import zipfile

# Bytes of an entry in a class file's constant pool, by its tag. Texts (1) have their own length.
ENTRY_BYTES = {5: 9, 6: 9, 7: 3, 8: 3, 15: 4, 16: 3, 19: 3, 20: 3}
TEXT, STRING, WIDE = 1, 8, (5, 6)


def strings_of(code):
    """The string literals of a class."""
    texts, strings = {}, []
    at, number = 10, 1
    while number < struct.unpack_from(">H", code, 8)[0]:
        tag, value = struct.unpack_from(">BH", code, at)
        if tag == TEXT:
            texts[number] = code[at + 3:at + 3 + value].decode(errors="replace")
        elif tag == STRING:
            strings.append(value)
        at += 3 + value if tag == TEXT else ENTRY_BYTES.get(tag, 5)
        number += 2 if tag in WIDE else 1
    return {texts[number] for number in strings}


def literals(jar, classes, pattern):
    with zipfile.ZipFile(jar) as archive:
        names = [name for name in archive.namelist() if re.fullmatch(rf"org/apache/zookeeper/({classes})\.class", name)]
        found = {text for name in names for text in strings_of(archive.read(name)) if re.fullmatch(pattern, text)}
    assert len(found) >= 10, f"{jar} has only {found} in {classes}"
    return found


def say(word):
    with socket.create_connection(("127.0.0.1", int(PORT)), 30) as connection:
        connection.sendall(word.encode())
        try:
            return connection.makefile(errors="replace").read()
        except ConnectionResetError:
            return ""


def unknown_properties(jar):
    # The embedded server is a part of a Java program.
    names = literals(jar, r"(server(?!/embedded/)|audit|metrics|common)/.*", r"zookeeper(\.[\w-]+)+")
    flags = " ".join(f"-D{name}=1" for name in names | {"zookeeper.nonsense"})
    told = subprocess.run([BINARY, "config", "check", os.path.join(WORK, "zoo.cfg")], env=dict(os.environ, JVMFLAGS=flags),
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout
    unknown = set(re.findall(r"-D(\S+): unknown property", told))
    assert "zookeeper.nonsense" in unknown, told
    return unknown - {"zookeeper.nonsense"}


def unknown_words(jar):
    """A server says of a known word that it is not allowed, and nothing of an unknown one."""
    words = literals(jar, "server/command/FourLetterCommands", "[a-z]{4}") - {"true"}
    assert not say("none")
    return {word for word in words if not say(word)}


def unknown_metrics(jar):
    told = say("mntr")
    names = literals(jar, "server/ServerMetrics", r"[a-z]+(_\w+)*")
    # These are printed for each namespace or learner, and not at all without one.
    names = {name for name in names if not re.fullmatch(r"\w+_per_namespace|learner_handler_qp_\w+", name)}
    return {name for name in names if not re.search(rf"^zk_(\w+_)?{name}\t", told, re.M)}


BINARY, WORK, PORT, *JARS = sys.argv[1:]
failed = 0
CHECKS = (unknown_properties, unknown_words, unknown_metrics)
for jar in JARS:
    for check in CHECKS:
        unknown = check(jar)
        failed += bool(unknown)
        print("FAILED" if unknown else "ok    ", os.path.basename(jar), check.__name__, *sorted(unknown))
print(f"{len(JARS) * len(CHECKS) - failed} passed, {failed} failed")
sys.exit(bool(failed))
