"""`dns-srv://` with Java's client and ours. cli.py runs this in namespaces of its own, where it is the name server; all
processes end with it. Argument: an empty directory."""

import os
import socket
import struct
import subprocess
import sys
import threading
import time

assert os.getpid() == 1, "needs namespaces of its own"
OURS = os.path.abspath(os.environ["FERROKEEPER"])
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-cp", os.environ["CLASSPATH_JAVA"], "Orderly"]
# The next answers name these ports instead of the server's.
stale = []


def answer(dns):
    while True:
        query, sender = dns.recvfrom(512)
        question = query[12:query.index(0, 12) + 5]
        if question == b"\2zk\4test\0\0\x21\0\1":
            data = struct.pack(">3H", 0, 0, stale.pop() if stale else 2999) + b"\x09localhost\0"
            head, record = (0x8180, 1, 1), struct.pack(">3HIH", 0xc00c, 33, 1, 0, len(data)) + data
        else:
            head, record = (0x8183, 1, 0), b""
        dns.sendto(query[:2] + struct.pack(">3H4x", *head) + question + record, sender)


def said(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout


def expect(wanted, *command):
    text = said(*command)
    assert wanted in text, f"{command}: {text}"


os.chdir(sys.argv[1])
with open("resolv.conf", "w") as file:
    file.write("nameserver 127.0.0.1\nsearch test\n")
subprocess.run("ip link set lo up && mount --bind resolv.conf /etc/resolv.conf", shell=True, check=True)
dns = socket.socket(type=socket.SOCK_DGRAM)
dns.bind(("127.0.0.1", 53))
threading.Thread(target=answer, args=[dns], daemon=True).start()
server = subprocess.Popen([OURS, "server", "2999", "./data"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
while "Mode:" not in said(OURS, "status", "localhost:2999"):
    assert server.poll() is None, "the server has ended"
    time.sleep(0.05)

for client in [OURS, "cli"], JAVA:
    expect("[config, quota]", *client, "-waitforconnection", "-server", "dns-srv://zk/zookeeper", "ls", "/")
expect("Mode: standalone", OURS, "status", "dns-srv://zk.test")
expect("DNS SRV lookup failed for none.test", OURS, "cli", "-server", "dns-srv://none.test", "ls", "/")
stale.append(1)
expect("[zookeeper]", OURS, "cli", "-waitforconnection", "-server", "dns-srv://zk.test", "ls", "/")
