"""Asks a binary for its commands, settings, metrics and alarms. Each function returns an interface: see promises.py."""

import re
from collections import defaultdict
from collections.abc import Sequence

from ensemble.upgrade.promises import Interface
from harness.ensemble import Ensemble
from harness.sandbox import Sandbox
from harness.types import required
from operations.admin import prometheus


def commands(sandbox: Sandbox, binary: str) -> Interface:
    """Every command, with its options and the words that it accepts, from the completions for Bash."""
    script = sandbox.run([binary, "completions", "bash"]).stdout
    words = {"ferrokeeper": "command"}
    for parent, word, name in re.findall(r'^ +(\w+),([\w-]+)\)\n +cmd="(\w+)"', script, re.M):
        words[name] = f"{words[parent]} {word}"
    found = {}
    for name, accepted, values in re.findall(r'^ +(\w+)\)\n +opts="(.*)"\n((?s:.*?))^ +esac', script, re.M):
        found[words[name]] = set()
        # The others are the placeholders of operands.
        found |= {f"{words[name]} {word}": set() for word in accepted.split() if word[0] not in "<["}
        for option, choices in re.findall(r'^ +(--[\w-]+)\)\n.*compgen -W "(.*?)"', values, re.M):
            found |= {f"{words[name]} {option} {choice}": set() for choice in choices.split()}
    # The shell parses its options itself.
    usage = sandbox.run([binary, "cli", "--help"]).stdout
    return found | {f"command cli {option}": set() for option in re.findall(r"(?:^  |, )(--?[\w.-]+)", usage, re.M)}


def settings_page(sandbox: Sandbox, binary: str) -> str:
    return sandbox.run([binary, "help", "settings"]).stdout


def settings(sandbox: Sandbox, binary: str, names: Sequence[str]) -> Interface:
    """The documented defaults, which of these names `config check` knows and uses, and the values that `conf` shows."""
    rows = re.findall(r"^  \* `(.+?)`.*\n(?: +Default: (.*)\n)?", settings_page(sandbox, binary), re.M)
    found = {f"default of {name}": {default} for name, default in rows}

    file = sandbox.directory("settings") / "zoo.cfg"
    file.write_text("".join(f"{name.replace('*', '1')}=1\n" for name in names))
    report = sandbox.run([binary, "config", "check", file], check=False).stdout
    lines = lambda pattern: {
        names[int(number) - 1] for number in re.findall(rf"^  {file}:(\d+): {pattern}", report, re.M)
    }
    found |= {f"setting {name}": set() for name in set(names) - lines(r"\S+: unknown key")}
    found |= {f"effect of {name}": set() for name in lines(r"\S+=(?:1|\(hidden\))$")}

    server = sandbox.server({"tickTime": None, "maxClientCnxns": None}, "ferrokeeper", start=False)
    server.binary = binary
    for line in required(server.start().four_letter("conf")).splitlines():
        name, _, value = line.partition("=")
        is_own = name in ("clientPort", "dataDir", "dataDirSize", "dataLogDir", "dataLogSize")
        found[f"conf {name}"] = set() if is_own else {value}
    return found


def metrics(ensemble: Ensemble) -> Interface:
    """The metrics of Prometheus and of `mntr` by the member's role, and the alarms, which have a series each."""
    found = defaultdict(set)
    for member in ensemble:
        role = member.mode()
        for name, value in member.mntr().items():
            found[f"mntr of a {role}: {name}"].add("number" if re.fullmatch(r"[-\d.E]+|NaN", value) else "text")
        scrape = prometheus.scrape(member)
        for name, kind in scrape.types.items():
            found[f"metric of a {role}: {name}"].add(kind)
        for series in scrape.samples:
            name, labels = series.partition("{")[0], dict(re.findall(r'(\w+)="(.*?)",', series))
            found[f"labels of {name}"].add(",".join(sorted(labels)))
            if name == "ferrokeeper_alarm":
                found[f"alarm {labels['name']}"].add(labels["severity"])
            elif name != "ferrokeeper_build_info":
                found[f"series {series}"] = set()
    return {name: properties for name, properties in found.items() if "ferrokeeper_rocksdb_" not in name}
