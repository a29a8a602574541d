"""Commands of zkCli.sh, given to Java's and to ours, against one server: the same words have to come out. What cannot
be the same is made the same first: zxids, sessions, times; and events, which come when they come, are compared apart.

Arguments: the server's port. Environment: FERROKEEPER, CLASSPATH_JAVA, CLASSPATH_LOGGING (may be empty)."""

import difflib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
import unittest

from ports import free_port

PORT = int(sys.argv.pop(1))
SERVER = f"127.0.0.1:{PORT}"
HERE = os.path.dirname(os.path.abspath(__file__))
OURS = [os.environ["FERROKEEPER"], "cli"]
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-cp", os.environ["CLASSPATH_JAVA"], "Orderly"]
ENV = dict(os.environ, TZ="Europe/Berlin", LC_ALL="C")


def run(program, *arguments, given="", environment=None):
    """Output of both kinds in their order, and the exit code."""
    done = subprocess.run(
        [*program, "-server", SERVER, *arguments],
        input=given.encode(), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=240,
        env=dict(ENV, **(environment or {})))
    return done.stdout.decode(), done.returncode


def split(text):
    """Events, and what is left, without what differs from run to run."""
    text = re.sub(r"0x[0-9a-f]+", "0xN", text)
    text = re.sub(r"time = .*", "time = T", text)
    text = re.sub(r"org\.apache\.commons\.cli\.\w+: ", "", text)
    lines = [line.rstrip() for line in text.splitlines() if line.strip() and line != "WATCHER::"]
    lines = [line for line in lines if not line.startswith("SLF4J")]
    # Servers list ephemerals in no order.
    ordered = lambda line: "[" + ", ".join(sorted(line[1:-1].split(", "))) + "]"
    lines = [ordered(line) if line.startswith("[/") else line for line in lines]
    event = re.compile(r"WatchedEvent.*")
    events = [found.group(0) for line in lines if (found := event.search(line))]
    return sorted(re.sub(r"zxid: -?\d+", "zxid: N", e) for e in events), [l for l in lines if not event.search(l)]


def known(lines):
    """Ours without the commands and options that Java does not have and its list therefore does not name."""
    lines = [line.replace(" [--limit n] [--after name]", "") for line in lines]
    return [line for line in lines if line != "\thelp [command]"]


class Cli(unittest.TestCase):
    maxDiff = None

    def same(self, ours, java):
        """Fails with the lines that differ."""
        if ours != java:
            self.fail("\n".join(difflib.unified_diff(java, ours, "java", "ours", lineterm="", n=2)))

    def test_a_session(self):
        script = open(os.path.join(HERE, "session.txt")).read().replace("@SERVER@", SERVER)
        (java, java_code), (ours, our_code) = run(JAVA, given=script), run(OURS, given=script)
        (java_events, java_lines), (our_events, our_lines) = split(java), split(ours)
        self.same(known(our_lines), java_lines)
        # The session's own comings and goings depend on when the process ends.
        of_nodes = lambda events: [e for e in events if "type:None" not in e]
        self.same(of_nodes(our_events), of_nodes(java_events))
        self.assertEqual(our_code, java_code)

    def test_one_command(self):
        for arguments in (["ls", "/"], ["get", "/missing"], ["nonsense"], ["create", "/one", "two words"],
                          ["get", "-s", "/one"], ["-timeout", "5000", "delete", "/one"]):
            with self.subTest(arguments):
                (java, java_code), (ours, our_code) = run(JAVA, *arguments), run(OURS, *arguments)
                if arguments[0] == "create":
                    # The second finds it there.
                    self.assertIn("Created /one", java)
                    self.assertIn("Node already exists: /one", ours)
                    continue
                if "delete" in arguments:
                    self.assertEqual((java_code, our_code), (0, 1))
                    continue
                self.same(known(split(ours)[1]), split(java)[1])
                self.assertEqual(our_code, java_code)

    def test_dates_are_local(self):
        ours, _ = run(OURS, "stat", "/")
        self.assertIn("ctime = Thu Jan 01 01:00:00 CET 1970", ours)

    def test_json(self):
        def answer(*arguments):
            done = subprocess.run([*OURS, "-server", SERVER, "--output", "json", *arguments],
                                  capture_output=True, timeout=60)
            out = [json.loads(line) for line in done.stdout.splitlines()]
            err = [json.loads(line) for line in done.stderr.splitlines()]
            return out, err, done.returncode
        self.assertEqual(answer("create", "/j", 'a"b\n'), ([{"created": "/j"}], [], 0))
        (node,), _, _ = answer("get", "/j")
        self.assertEqual((node["data"], node["stat"]["dataLength"]), ('a"b\n', 4))
        answer("set", "-b", "/j", "/w==")
        (node,), _, _ = answer("get", "/j")
        self.assertEqual(node["dataBase64"], "/w==")
        (listed,), _, _ = answer("ls", "/")
        self.assertEqual(listed["children"], ["j", "zookeeper"])
        (tree,), _, _ = answer("ls", "-R", "/j")
        self.assertEqual(tree["paths"], ["/j"])
        for child in "cab":
            answer("create", f"/j/{child}")
        (page,), _, _ = answer("ls", "--limit", "2", "/j")
        self.assertEqual((page["children"], page["next"]), (["a", "b"], "b"))
        (page,), _, _ = answer("ls", "--limit", "2", "--after", page["next"], "/j")
        self.assertEqual((page["children"], page["next"]), (["c"], None))
        (acl,), _, _ = answer("getAcl", "/j")
        self.assertEqual(acl["acl"], [{"scheme": "world", "id": "anyone", "perms": "cdrwa"}])
        out, (error,), code = answer("get", "/missing")
        self.assertEqual((out, code), ([], 1))
        self.assertEqual((error["error"]["name"], error["error"]["path"]), ("NO_NODE", "/missing"))
        self.assertEqual(answer("nonsense")[2], 127)
        self.assertEqual(answer("deleteall", "/j")[0], [{"deleted": 4}])

    def test_quiet_prints_the_result_alone(self):
        out, code = run(OURS, "--quiet", "ls", "/")
        self.assertEqual((out, code), ("[zookeeper]\n", 0))

    def test_chroot_several_servers_and_none(self):
        run(OURS, "create", "/chroot")
        program = OURS
        done = subprocess.run([*program, "-server", f"127.0.0.1:1,{SERVER}/chroot", "--quiet"],
                              input=b"create /in x\nls /\nls -w /\ncreate /in2\ndeleteall /in\n",
                              capture_output=True, timeout=60)
        text = done.stdout.decode()
        self.assertIn("[in]\n[in]\n", text)
        self.assertIn("type:NodeChildrenChanged path:/ ", text)
        self.assertEqual(run(OURS, "--quiet", "ls", "/chroot"), ("[in2]\n", 0))
        self.assertEqual(run(OURS, "--quiet", "deleteall", "/chroot"), ("", 0))
        began = time.monotonic()
        done = subprocess.run([*OURS, "-server", "127.0.0.1:1", "ls", "/"], capture_output=True, timeout=60)
        self.assertEqual(done.returncode, 1)
        self.assertIn(b"KeeperErrorCode = ConnectionLoss for /", done.stderr)
        self.assertIn(b"127.0.0.1:1", done.stderr)

    def test_an_ephemeral_goes_with_the_command(self):
        run(OURS, "create", "-e", "/gone")
        self.assertEqual(run(OURS, "--quiet", "ls", "/"), ("[zookeeper]\n", 0))

    def test_a_large_tree_is_deleted_in_batches(self):
        script = "create /big\n" + "".join(f"create /big/n{i}\n" for i in range(250)) + "deleteall /big -b 7\nls /\n"
        out, code = run(OURS, "--quiet", given=script)
        self.assertEqual((out.splitlines()[-1], code), ("[zookeeper]", 0))

    def test_tls(self):
        secure = ["-Dzookeeper.client.secure=true", f"-Dzookeeper.ssl.trustStore.location={os.environ['TLS_STORE']}"]
        port = os.environ["TLS_PORT"]
        program = [OURS[0], "cli", "-server", f"127.0.0.1:{port}", "--quiet"]
        done = subprocess.run([*program, *secure, "ls", "/"], capture_output=True, timeout=60)
        self.assertEqual((done.stdout, done.returncode), (b"[zookeeper]\n", 0), done.stderr)
        by_name = [OURS[0], "cli", "-server", f"ip6-localhost.invalid:{port},127.0.0.2:{port}", "--quiet"]
        # Not the host that the certificate is for, and no such host.
        done = subprocess.run([*by_name, *secure, "ls", "/"], capture_output=True, timeout=60)
        self.assertEqual(done.returncode, 1)
        done = subprocess.run([*program, "-timeout", "3000", "ls", "/"], capture_output=True, timeout=60)
        self.assertEqual(done.returncode, 1, "plaintext to the secure port")
        self.assertIn(b"it speaks TLS on this port: add -Dzookeeper.client.secure=true", done.stderr)
        done = subprocess.run([OURS[0], "cli", "-server", SERVER, "-timeout", "3000", *secure, "ls", "/"],
                              capture_output=True, timeout=60)
        self.assertEqual(done.returncode, 1, "TLS to the port in the clear")
        self.assertIn(b"it does not speak TLS on this port: leave out", done.stderr)
        environment = dict(os.environ, CLIENT_JVMFLAGS=" ".join(secure))
        done = subprocess.run([OURS[0], "status", f"127.0.0.1:{port}"], capture_output=True, timeout=60, env=environment)
        self.assertIn(b"Client SSL: true.\nMode: standalone", done.stdout)

        def status(*arguments):
            done = subprocess.run([OURS[0], "status", *arguments], capture_output=True, text=True, timeout=60)
            self.assertEqual(done.stderr, "")
            return done.stdout.splitlines()[-1], done.returncode
        self.assertEqual(status(f"127.0.0.1:{port}"), (
            "Error contacting service: it speaks TLS on this port: add -Dzookeeper.client.secure=true and "
            "-Dzookeeper.ssl.trustStore.location=FILE.", 1))
        self.assertEqual(status(SERVER, *secure), (
            "Error contacting service: it does not speak TLS on this port: leave out -Dzookeeper.client.secure=true.", 1))
        # The stores of the server's file will do.
        self.assertEqual(status(os.environ["TLS_CONFIG"]), ("Mode: standalone", 0))

    def test_sasl(self):
        def flags(file, *others):
            return [f"-Djava.security.auth.login.config={file}", "-Dzookeeper.fips-mode=false", *others]

        def with_flags(program, *given):
            return [*program, *given] if program is OURS else [program[0], *given, *program[1:]]

        file = os.environ["JAAS"]
        bob, eve, wrong = (flags(file, *section) for section in
                           ([], ["-Dzookeeper.sasl.clientconfig=Eve"], ["-Dzookeeper.sasl.clientconfig=Wrong"]))
        _, code = run(with_flags(OURS, *bob), "create", "/secret", "for bob", "sasl:bob:cdrwa")
        self.assertEqual(code, 0)
        for program in (OURS, JAVA):
            with self.subTest(program):
                out, code = run(with_flags(program, *bob), "get", "/secret")
                self.assertIn("for bob", out)
                self.assertEqual(code, 0)
                self.assertIn("state:SaslAuthenticated", out)
                for other in ([], eve):
                    out, code = run(with_flags(program, *other), "get", "/secret")
                    self.assertIn("Insufficient permission : /secret", out)
                    self.assertEqual(code, 1)
                out, code = run(with_flags(program, *wrong), "get", "/secret")
                self.assertIn("AuthFailed", out)
                self.assertNotIn("for bob", out)
                self.assertEqual(code, 1)
        who = [run(with_flags(program, *bob), "whoami")[0].splitlines() for program in (OURS, JAVA)]
        for lines in who:
            self.assertIn("sasl: bob", lines)
        out, code = run(OURS, "--quiet", "get", "/secret", environment={"CLIENT_JVMFLAGS": " ".join(bob)})
        self.assertEqual((out, code), ("for bob\n", 0))
        # Each session proves it anew; what is asked meanwhile waits.
        done = subprocess.run([*with_flags(OURS, *bob), "-server", f"127.0.0.1:1,{SERVER}", "--quiet"], timeout=60,
                              input=f"get /secret\nconnect {SERVER}\ndelete /secret\n".encode(), capture_output=True)
        self.assertEqual((done.stdout, done.stderr), (b"for bob\n", b""))
        self.assertEqual(run(OURS, "--quiet", "ls", "/"), ("[zookeeper]\n", 0))
        # The file of a server, which JVMFLAGS gives to every program.
        out, code = run(OURS, "--quiet", "ls", "/", environment={"JVMFLAGS": flags(os.environ["SERVER_JAAS"])[0]})
        self.assertIn("no section Client", out)
        self.assertEqual((out.splitlines()[-1], code), ("[zookeeper]", 0))
        out, code = run(with_flags(OURS, *flags(file, "-Dzookeeper.sasl.clientconfig=Missing")), "ls", "/")
        self.assertIn("no section Missing", out)
        self.assertEqual(code, 2)

    def test_status(self):
        done = subprocess.run([OURS[0], "status", SERVER], capture_output=True, timeout=60)
        self.assertEqual(done.stdout.decode(),
                         f"Client port found: {PORT}. Client address: 127.0.0.1. Client SSL: false.\nMode: standalone\n")
        self.assertEqual(done.returncode, 0)
        done = subprocess.run([OURS[0], "status", SERVER, "--output", "json"], capture_output=True, timeout=60)
        self.assertEqual(json.loads(done.stdout)["mode"], "standalone")
        done = subprocess.run([OURS[0], "status", "127.0.0.1:1"], capture_output=True, timeout=60)
        self.assertEqual(done.returncode, 1)
        self.assertIn(b"Error contacting service. It is probably not running.", done.stdout)
        several = [OURS[0], "status", f"127.0.0.1:1,{SERVER}"]
        done = subprocess.run(several, capture_output=True, text=True, timeout=60)
        self.assertEqual((done.stdout.splitlines()[-1], done.returncode), ("Mode: standalone", 1), "one of them is down")
        done = subprocess.run([*several, "--output", "json"], capture_output=True, text=True, timeout=60)
        self.assertEqual((json.loads(done.stdout)["server"], done.returncode), (SERVER, 1))
        self.assertRegex(done.stderr, r"^127\.0\.0\.1:1: Error contacting service")

    def test_what_is_misspelled(self):
        for arguments, said in {
            ("staus",): "staus is neither a command nor a configuration file: did you mean `ferrokeeper status`?\n",
            ("status", "nope.cfg"): "nope.cfg: there is no such file\n",
            ("backup", "nope.cfg", "to"): "nope.cfg file is missing\n",
            ("import", "nope.cfg"): "nope.cfg file is missing\n",
        }.items():
            with self.subTest(arguments):
                done = subprocess.run([OURS[0], *arguments], capture_output=True, text=True, timeout=60)
                self.assertEqual((done.stdout, done.stderr, done.returncode), ("", said, 2))
        done = subprocess.run([OURS[0], "server", "nope.cfg"], capture_output=True, text=True, timeout=60)
        self.assertRegex(done.stderr, r"^[^\n]*Invalid config, exiting abnormally: nope.cfg file is missing\n$")

    def test_a_member_without_a_quorum(self):
        """It runs, which is not what is said of a server that does not."""
        with tempfile.TemporaryDirectory() as directory:
            ports = [free_port() for _ in range(7)]
            file = os.path.join(directory, "zoo.cfg")
            members = [f"server.{n}=127.0.0.1:{ports[2 * n]}:{ports[2 * n - 1]}" for n in (1, 2, 3)]
            with open(file, "w") as to:
                to.write("\n".join([f"dataDir={directory}/data", f"clientPort={ports[0]}", "clientPortAddress=127.0.0.1",
                                    "initLimit=5", "syncLimit=2", "admin.enableServer=false", *members]))
            os.mkdir(f"{directory}/data")
            with open(f"{directory}/data/myid", "w") as to:
                to.write("1")
            with open(f"{directory}/log", "w") as log:
                server = subprocess.Popen([OURS[0], "server", file], stdout=log, stderr=log)
            try:
                said = b"It is probably not running"
                while said in (done := subprocess.run([OURS[0], "status", file], capture_output=True, timeout=60)).stdout:
                    self.assertIsNone(server.poll(), open(f"{directory}/log").read())
                self.assertEqual(done.returncode, 1)
                self.assertIn(b"Error contacting service: it runs, but has no quorum: start more", done.stdout)
                done = subprocess.run([OURS[0], "cli", "-server", f"127.0.0.1:{ports[0]}", "ls", "/"],
                                      capture_output=True, timeout=60)
                self.assertEqual(done.returncode, 1)
                self.assertIn(b"it runs, but has no quorum", done.stderr.splitlines()[-1])
            finally:
                server.kill()
                server.wait()

    def test_dns_srv(self):
        apart = ["unshare", "--map-root-user"] if os.getuid() else ["unshare"]
        apart += ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        if subprocess.run([*apart, "true"]).returncode:
            self.skipTest("this user may not make namespaces")
        with tempfile.TemporaryDirectory() as directory:
            subprocess.run([*apart, sys.executable, os.path.join(HERE, "dns_srv.py"), directory], check=True, timeout=240)

    def test_bench(self):
        def bench(*arguments):
            return subprocess.run([OURS[0], "bench", *arguments], capture_output=True, text=True, timeout=60)

        done = bench("mixed", "--server", SERVER, "--connections", "2", "--depth", "3", "--seconds", "3",
                     "--warmup", "0.1", "--json", "-")
        self.assertEqual(done.returncode, 0, done.stderr)
        figures = json.loads(done.stdout)
        self.assertEqual((figures["connections"], figures["depth"]), (2, 3))
        self.assertGreater(figures["per_second"], 0)
        self.assertGreater(figures["p50_us"], 0)
        out, _ = run(OURS, "ls", "/")
        self.assertNotIn("zkload", out, "it removes what it made")
        self.assertEqual(bench("get", "--server", "127.0.0.1:1").returncode, 1)
        wrong = bench("gett")
        self.assertEqual(wrong.returncode, 2)
        self.assertIn("ferrokeeper bench", bench("--help").stdout)


if __name__ == "__main__":
    program = unittest.main(exit=False)
    result = program.result
    bad = len(result.failures) + len(result.errors)
    print(f"{result.testsRun - bad} passed, {bad} failed")
    sys.exit(bad > 0)
