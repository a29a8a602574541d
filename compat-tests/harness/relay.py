"""TCP relays on 127.0.0.1 that cut, hold back or end connections. They need no root."""

import contextlib
import socket
import threading
from collections.abc import Callable, Iterator

from harness.ensemble import Ensemble, Member
from harness.preload import preload_library
from harness.sandbox import Sandbox


class Relay:
    """Forwards the connections that arrive at `port` to `target_port`, which a test may change."""

    def __init__(self, sandbox: Sandbox, target_port: int) -> None:
        self.target_port = target_port
        self.links: list[_Link] = []  # all that were ever accepted
        self._is_healed = threading.Event()
        self.heal()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._acceptor = _start(self._accept)
        sandbox.on_close(self._close)

    def cut(self) -> None:
        """Nothing arrives, not even a new connection or the end of a connection."""
        self._is_healed.clear()

    def heal(self) -> None:
        """What was sent meanwhile arrives late, as if TCP had retransmitted it."""
        self._is_healed.set()

    def hold(self) -> None:
        """Holds back what the connecting side sends on the current connections. The other direction still works."""
        for link in list(self.links):
            link.is_released.clear()

    def release(self) -> None:
        for link in list(self.links):
            link.is_released.set()

    def disconnect(self) -> None:
        """Ends the current connections. What was held back is lost."""
        for link in list(self.links):
            link.end()

    def tap(self, chunks: Iterator[bytes], is_request: bool) -> Iterator[bytes]:
        """What to forward of one direction of one connection. A subclass can inspect, delay or change the chunks."""
        return chunks

    def _accept(self) -> None:
        with self._listener, contextlib.suppress(OSError):
            while True:
                self.links.append(link := _Link(self._listener.accept()[0]))
                _start(self._serve, link)

    def _serve(self, link: _Link) -> None:
        self._is_healed.wait()
        with contextlib.closing(link), contextlib.suppress(OSError):
            if not link.has_ended:
                link.outgoing.connect(("127.0.0.1", self.target_port))
                responses = _start(self._copy, link, link.outgoing, link.incoming)
                self._copy(link, link.incoming, link.outgoing)
                responses.join()

    def _copy(self, link: _Link, source: socket.socket, target: socket.socket) -> None:
        is_request = source is link.incoming
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for chunk in self.tap(iter(lambda: source.recv(1 << 16), b""), is_request):
                if is_request:
                    link.is_released.wait()
                self._is_healed.wait()
                target.sendall(chunk)
        self._is_healed.wait()
        _shut_down(target)

    def _close(self) -> None:
        _shut_down(self._listener)
        self._acceptor.join()
        self.disconnect()
        self.heal()


class MemberRelays:
    """Relays for the quorum and election traffic between `member` and the others. Create them before the members start.

    Members exchange their configurations, so all have the same addresses, and a preloaded library redirects them.
    Clients still reach every member. Only one member of an ensemble can have relays.
    """

    def __init__(self, sandbox: Sandbox, ensemble: Ensemble, member: Member) -> None:
        self.member = member
        self.routes: dict[tuple[Member, int], Relay] = {}  # by source and target port
        for source in ensemble:
            assert not source.running() and "REDIRECTS" not in source.env, f"{source} would bypass a relay"
            targets = [each for each in ensemble if (source is member) != (each is member)]
            relays = [Relay(sandbox, port) for each in targets for port in (each.quorum_port, each.election_port)]
            self.routes |= {(source, relay.target_port): relay for relay in relays}
            source.env |= {
                "LD_PRELOAD": str(preload_library("redirect")),
                "REDIRECTS": "".join(f" {relay.target_port}:{relay.port}" for relay in relays),
            }
            source.jvm = [*source.jvm, "-Djava.net.preferIPv4Stack=true"]  # The library redirects only IPv4.

    def cut(self) -> None:
        """Partitions the member from the others."""
        for relay in self.routes.values():
            relay.cut()

    def heal(self) -> None:
        for relay in self.routes.values():
            relay.heal()

    def of_learner(self, learner: Member) -> Relay:
        """The relay from this learner to the quorum port of the member."""
        return self.routes[learner, self.member.quorum_port]


class _Link:
    """The two sockets of one connection."""

    def __init__(self, incoming: socket.socket) -> None:
        self.incoming, self.outgoing = incoming, socket.socket()
        self.has_ended, self.is_released = False, threading.Event()
        self.is_released.set()
        self._lock = threading.Lock()  # so that `end` never uses a descriptor that was closed and reused

    def end(self) -> None:
        with self._lock:
            self.has_ended = True
            _shut_down(self.outgoing)
            _shut_down(self.incoming)
        self.is_released.set()

    def close(self) -> None:
        with self._lock:
            self.outgoing.close()
            self.incoming.close()


def _start[*Ts](function: Callable[[*Ts], None], *arguments: *Ts) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def _shut_down(end: socket.socket) -> None:
    with contextlib.suppress(OSError):
        end.shutdown(socket.SHUT_RDWR)
