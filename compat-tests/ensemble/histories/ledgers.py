"""Clients that keep their own account of acknowledged writes, and compare that account with the tree.

A write with an unknown outcome may have been applied once, or not at all. These clients need sessions that never expire.
"""

import struct
from collections import defaultdict

from ensemble.histories.recorders import Client
from harness.session import Session, Unknown, Violation, multi_body, set_body
from harness.wire import BAD_VERSION, CHECK, CREATE, MULTI, SET, Stat, create_body, text


class Incrementer(Client):
    """Increments shared counters by compare-and-set. Every version must have exactly one author."""

    COUNTERS = 3

    def begin(self) -> None:
        self.seen = [0] * self.COUNTERS
        self.count = self.unknown = 0

    def step(self) -> None:
        counter = self.random.randrange(self.COUNTERS)
        path = f"/counters/c{counter}"
        data, stat = self.session.get_existing(path)
        if int(data.split()[0]) != stat.version:
            raise Violation(f"{path} has version {stat.version} and {data}")
        if stat.version < self.seen[counter]:
            raise Violation(f"{self.name} has seen version {self.seen[counter]} of {path}, now {stat.version}")
        self.seen[counter] = stat.version
        wanted = stat.version + 1
        author = f"{wanted} {self.name} {self.steps}"
        try:
            result = self.session.set(path, author.encode(), stat.version)
        except Unknown:
            self.unknown += 1
            with self.workload.lock:
                self.workload.unknown[path, wanted].append(author)
            return
        if result == BAD_VERSION:
            return
        if not isinstance(result, Stat) or result.version != wanted:
            raise Violation(f"{path}: set at version {stat.version} returned {result}")
        self.seen[counter] = wanted
        self.count += 1
        with self.workload.lock:
            self.workload.acknowledged[path, wanted].append(author)
            self.workload.highest[path] = max(self.workload.highest[path], wanted)

    def finish(self, session: Session) -> None:
        if self.number:
            return
        with self.workload.lock:
            for counter in range(self.COUNTERS):
                path = f"/counters/c{counter}"
                data, stat = session.get_existing(path)
                for version in range(1, stat.version + 1):
                    acknowledged = self.workload.acknowledged[path, version]
                    if len(acknowledged) > 1:
                        raise Violation(f"version {version} of {path} was acknowledged to all of {acknowledged}")
                    if not acknowledged and not self.workload.unknown[path, version]:
                        raise Violation(f"no client wrote version {version} of {path}")
                if self.workload.highest[path] > stat.version:
                    raise Violation(
                        f"{path} has version {stat.version}, {self.workload.highest[path]} was acknowledged"
                    )
                authors = self.workload.acknowledged[path, stat.version] or self.workload.unknown[path, stat.version]
                if stat.version and data.decode() not in authors:
                    raise Violation(f"{path} has {data}, written by {authors}")

    def counts(self) -> str:
        return f"{self.count} increments, {self.unknown} unknown"


class Reader(Client):
    """A read after a sync sees every write that was acknowledged before the sync."""

    def begin(self) -> None:
        self.seen = defaultdict[str, int](int)

    def step(self) -> None:
        path = f"/counters/c{self.random.randrange(Incrementer.COUNTERS)}"
        with self.workload.lock:
            before = self.workload.highest[path]
        reconnects = self.session.reconnects
        self.session.sync(path)
        _, stat = self.session.get_existing(path)
        # A sync only covers reads from the same server.
        port = self.session.port
        if reconnects == self.session.reconnects and stat.version < before and not self.workload.has_weak_sync(port):
            raise Violation(
                f"{path} has version {stat.version} after a sync on port {port}, {before} was acknowledged before it"
            )
        if stat.version < self.seen[path]:
            raise Violation(f"{self.name} has seen version {self.seen[path]} of {path}, now {stat.version}")
        self.seen[path] = stat.version


class Banker(Client):
    """Transfers amounts between accounts with multi, which must be atomic."""

    ACCOUNTS, START = 6, 1000

    def begin(self) -> None:
        self.acknowledged: dict[str, int] = {}  # receipt: zxid
        self.unknown: set[str] = set()

    def step(self) -> None:
        source, target = self.random.sample(range(self.ACCOUNTS), 2)
        amount = self.random.randrange(1, 10)
        have, have_stat = self.session.get_existing(f"/accounts/a{source}")
        other, other_stat = self.session.get_existing(f"/accounts/a{target}")
        receipt = f"/transfers/{self.name}-{self.steps}"
        parts = [
            (SET, set_body(f"/accounts/a{source}", str(int(have) - amount).encode(), have_stat.version)),
            # Not create2: Debian's 3.8.0 loses multis that contain it.
            (CREATE, create_body(receipt, f"{source} {target} {amount}".encode(), 0)),
            (SET, set_body(f"/accounts/a{target}", str(int(other) + amount).encode(), other_stat.version)),
        ]
        if self.random.random() < 0.1:
            # The last operation fails, and must roll back the others.
            parts.append((CHECK, text("/accounts/a0") + struct.pack(">i", 1_000_000)))
        try:
            error, reply = self.session.write(MULTI, multi_body(parts))
        except Unknown:
            if len(parts) == 3:
                self.unknown.add(receipt)
            return
        opcode, _, _ = reply.take(">ibi")
        if opcode != -1:
            if error:
                raise Violation(f"a successful multi has error {error}")
            if len(parts) > 3:
                raise Violation("a multi with a failing check was applied")
            self.acknowledged[receipt] = self.session.last_zxid

    def finish(self, session: Session) -> None:
        if self.number:
            return
        peers = [client for client in self.workload.clients if isinstance(client, Banker)]
        receipts = {
            f"/transfers/{name}": session.get_existing(f"/transfers/{name}") for name in session.children("/transfers")
        }
        for client in peers:
            for receipt, zxid in client.acknowledged.items():
                if receipt not in receipts or receipts[receipt][1].czxid != zxid:
                    raise Violation(
                        f"{receipt} was acknowledged at {zxid:#x}, but the tree has {receipts.get(receipt)}"
                    )
        allowed = {receipt for client in peers for receipt in (*client.acknowledged, *client.unknown)}
        if set(receipts) - allowed:
            raise Violation(f"rejected transfers were applied: {sorted(set(receipts) - allowed)[:5]}")
        balances, versions = [self.START] * self.ACCOUNTS, [0] * self.ACCOUNTS
        for data, _ in receipts.values():
            source, target, amount = map(int, data.split())
            balances[source] -= amount
            balances[target] += amount
            versions[source] += 1
            versions[target] += 1
        for account in range(self.ACCOUNTS):
            data, stat = session.get_existing(f"/accounts/a{account}")
            if (int(data), stat.version) != (balances[account], versions[account]):
                raise Violation(
                    f"account {account}: {data} at version {stat.version}, but the transfers give "
                    f"{balances[account]} at {versions[account]}"
                )

    def counts(self) -> str:
        return f"{len(self.acknowledged)} multis, {len(self.unknown)} unknown"
