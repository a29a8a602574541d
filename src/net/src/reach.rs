//! Tries the addresses of a multi-homed server in the best order.
//!
//! With a timeout (`multiAddress.reachabilityCheckTimeoutMs`) all addresses are dialled in
//! parallel, and the first to connect is used first. If none connects in time, or without that
//! timeout, they are tried sequentially with a longer timeout. Reachable means that a TCP
//! connection succeeds. Java sends an ICMP echo before connecting, which proves less and is often
//! not permitted. Must not know what is sent on a connection. Corresponds to Java's
//! `MultipleAddresses`.

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use base::address_family::PreferredFamily;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::{names, within};

/// Each address gets this head start over the next. So if the first one connects, the others do not
/// see a connection that closes immediately.
const HEAD_START: Duration = Duration::from_millis(30);

/// How often a connection attempt without a response is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_millis(100);

/// How long one address family waits for the other. The value is that of Happy Eyeballs (RFC 8305).
const FAMILY_DELAY: Duration = Duration::from_millis(250);

/// The address of a server to connect to.
pub(crate) trait Address {
    fn connect(&self, family: PreferredFamily) -> Connecting<'_>;
}

pub(crate) type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<TcpStream>> + Send + 'a>>;

impl Address for String {
    fn connect(&self, family: PreferredFamily) -> Connecting<'_> {
        Box::pin(
            async move { connect_by_family(&names::look_up_address(self).await?, family).await },
        )
    }
}

impl Address for (String, u16) {
    fn connect(&self, family: PreferredFamily) -> Connecting<'_> {
        Box::pin(
            async move { connect_by_family(&names::look_up(&self.0, self.1).await?, family).await },
        )
    }
}

/// Connects to one of the addresses of a name.
async fn connect_by_family(
    addresses: &[SocketAddr],
    family: PreferredFamily,
) -> io::Result<TcpStream> {
    let (preferred, other) = family.split(addresses);
    if other.is_empty() {
        return connect(&preferred).await;
    }
    with_fallback(connect(&preferred), connect(&other)).await
}

/// Runs the attempt of the preferred family, and that of the other family once the first has failed
/// or is late.
///
/// Firewalls often drop all packets of one family. A refusal shows that the host is up, and how far
/// away, so a silent family is then given up soon. Otherwise a learner that dials just before its
/// leader listens would wait for `initLimit`.
async fn with_fallback<T, F: Future<Output = io::Result<T>>>(
    preferred: F,
    other: F,
) -> io::Result<T> {
    let began = Instant::now();
    let mut preferred = pin!(preferred);
    let mut other = pin!(other);

    let (first, remaining) = match tokio::time::timeout(FAMILY_DELAY, &mut preferred).await {
        Ok(first) => (first, other),
        Err(_) => tokio::select! {
            biased;
            first = &mut preferred => (first, other),
            first = &mut other => (first, preferred),
        },
    };

    match first {
        Ok(connected) => Ok(connected),
        Err(refusal) if refusal.kind() == io::ErrorKind::ConnectionRefused => {
            within(began.elapsed() + FAMILY_DELAY, remaining)
                .await
                .or(Err(refusal))
        }
        Err(_) => remaining.await,
    }
}

/// Opens a TCP connection, and repeats an unanswered SYN on a new socket. TCP repeats a lost SYN
/// only after a second or more, so short attempts run beside the first one, which is for long round
/// trips. An attempt that is dropped before its SYN is answered never reaches the peer's `accept`.
async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let repeated = async {
        tokio::time::sleep(REPEAT_INTERVAL).await;
        loop {
            let attempt = tokio::time::timeout(REPEAT_INTERVAL, TcpStream::connect(addresses));
            if let Ok(connected) = attempt.await {
                return connected;
            }
        }
    };

    tokio::select! {
        biased;
        connected = TcpStream::connect(addresses) => connected,
        connected = repeated => connected,
    }
}

/// Iterates over the addresses, trying each once.
pub(crate) struct Tries<'a, A> {
    family: PreferredFamily,
    connect_timeout: Duration,
    answered: Option<(&'a A, TcpStream)>,
    left: std::vec::IntoIter<&'a A>,
}

impl<'a, A: Address> Tries<'a, A> {
    /// Orders the addresses, starting with the first that connects within `check`.
    /// `connect_timeout` is the timeout for each later attempt at a single address.
    pub(crate) async fn begin(
        addresses: &'a [A],
        family: PreferredFamily,
        check: Option<Duration>,
        connect_timeout: Duration,
    ) -> Self {
        let answered = match check {
            Some(limit) if addresses.len() > 1 => first_to_answer(addresses, family, limit).await,
            _ => None,
        };

        let mut left = Vec::from_iter(addresses);
        let answered = answered.map(|(place, tcp)| (left.remove(place), tcp));
        Tries {
            family,
            connect_timeout,
            answered,
            left: left.into_iter(),
        }
    }

    /// Returns the next address and the result of connecting to it. Call until a connection works.
    pub(crate) async fn next(&mut self) -> Option<(&'a A, io::Result<TcpStream>)> {
        if let Some((address, tcp)) = self.answered.take() {
            return Some((address, Ok(tcp)));
        }
        let address = self.left.next()?;
        let connected = within(self.connect_timeout, address.connect(self.family)).await;
        Some((address, connected))
    }
}

/// Dials all addresses in parallel, each a little after the one before. Returns the index and the
/// connection of the first that connects, or `None` if none does within `limit`.
async fn first_to_answer<A: Address>(
    addresses: &[A],
    family: PreferredFamily,
    limit: Duration,
) -> Option<(usize, TcpStream)> {
    let head_start = HEAD_START.min(limit / (2 * addresses.len() as u32));
    let attempt = |place: usize| async move {
        // Even a zero sleep waits for the timer, and on a busy machine the head start may be over
        // by then.
        if place > 0 {
            tokio::time::sleep(head_start * place as u32).await;
        }
        Some((place, addresses[place].connect(family).await.ok()?))
    };

    let mut pending: Vec<_> = (0..addresses.len()).map(attempt).map(Box::pin).collect();
    let first = poll_fn(|cx| {
        for mut attempt in std::mem::take(&mut pending) {
            match attempt.as_mut().poll(cx) {
                Poll::Pending => pending.push(attempt),
                Poll::Ready(None) => {}
                connected => return connected,
            }
        }
        if pending.is_empty() {
            Poll::Ready(None)
        } else {
            Poll::Pending
        }
    });

    tokio::time::timeout(limit, first).await.ok().flatten()
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    const LONG: Duration = Duration::from_mins(10);

    impl Address for SocketAddr {
        fn connect(&self, _: PreferredFamily) -> Connecting<'_> {
            Box::pin(TcpStream::connect(*self))
        }
    }

    /// An address at which connecting hangs, because its accept queue is full.
    pub(crate) struct Silent {
        pub(crate) address: SocketAddr,
        _listener: TcpListener,
        _queued: Vec<tokio::task::JoinHandle<()>>,
    }

    impl Drop for Silent {
        fn drop(&mut self) {
            self._queued.iter().for_each(|queued| queued.abort());
        }
    }

    pub(crate) async fn silent() -> Silent {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let mut queued = Vec::new();
        loop {
            let connecting = TcpStream::connect(address);
            match tokio::time::timeout(Duration::from_millis(100), connecting).await {
                Ok(connected) => {
                    let stream = connected.unwrap();
                    queued.push(tokio::spawn(async move {
                        let _kept = stream;
                        std::future::pending().await
                    }));
                }
                Err(_) => break,
            }
        }
        Silent {
            address,
            _listener: listener,
            _queued: queued,
        }
    }

    async fn answers() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    /// An address that refuses connections until the test listens there. It stays bound as long as
    /// the process runs, so the kernel gives its port to no other test.
    pub(crate) fn reserved() -> SocketAddr {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        socket.set_reuseaddr(true).unwrap();
        Box::leak(Box::new(socket)).local_addr().unwrap()
    }

    /// The order in which addresses are tried, and the results.
    async fn tried(
        addresses: &[SocketAddr],
        check: Option<Duration>,
        connect_timeout: Duration,
    ) -> Vec<(SocketAddr, bool)> {
        let mut tries =
            Tries::begin(addresses, PreferredFamily::Ipv4, check, connect_timeout).await;
        let mut all = Vec::new();
        while let Some((address, connected)) = tries.next().await {
            all.push((*address, connected.is_ok()));
        }
        all
    }

    #[tokio::test]
    async fn neither_family_blocks_the_other() {
        use io::ErrorKind::{ConnectionRefused, NetworkUnreachable};
        let attempt = async |(delay, result): (Duration, Result<&'static str, io::ErrorKind>)| {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            result.map_err(io::Error::from)
        };
        let open = |name| (Duration::ZERO, Ok(name));
        let distant = (2 * FAMILY_DELAY, Ok("distant"));
        let silent = (LONG, Ok("too late"));
        let refused = (Duration::ZERO, Err(ConnectionRefused));
        let unreachable = (Duration::ZERO, Err(NetworkUnreachable));
        for (preferred, other, expected) in [
            (open("preferred"), open("other"), Ok("preferred")),
            (refused, open("other"), Ok("other")),
            (silent, open("other"), Ok("other")),
            (unreachable, distant, Ok("distant")),
            (distant, unreachable, Ok("distant")),
            (refused, silent, Err(ConnectionRefused)),
            (silent, refused, Err(ConnectionRefused)),
        ] {
            let result = with_fallback(attempt(preferred), attempt(other)).await;
            assert_eq!(
                result.map_err(|e| e.kind()),
                expected,
                "{preferred:?} {other:?}"
            );
        }
    }

    #[tokio::test]
    async fn first_reachable_address_comes_first() {
        let (_listening, good) = answers().await;
        let silent = silent().await;
        let refused = reserved();
        let short = Duration::from_millis(50);
        let addresses = [silent.address, refused, good];
        // The check has practically no timeout, so finishing shows that it did not wait for the
        // unresponsive address.
        let found = tried(&addresses, Some(LONG), short).await;
        assert_eq!(
            found,
            [(good, true), (silent.address, false), (refused, false)]
        );
    }

    #[tokio::test]
    async fn configured_order_is_kept_when_all_are_reachable() {
        let (_one, first) = answers().await;
        let (other, second) = answers().await;
        let addresses = [first, second];
        let busy = async { std::thread::sleep(2 * HEAD_START) };
        let (mut tries, ()) = tokio::join!(
            Tries::begin(&addresses, PreferredFamily::Ipv4, Some(LONG), LONG),
            busy
        );
        let (address, connected) = tries.next().await.unwrap();
        assert_eq!((*address, connected.is_ok()), (first, true));
        // The other addresses saw no connection.
        let visited = tokio::time::timeout(Duration::from_millis(1), other.accept()).await;
        assert!(visited.is_err());
    }

    #[tokio::test]
    async fn addresses_are_tried_sequentially_without_a_successful_check() {
        let (_listening, good) = answers().await;
        let silent = silent().await;
        let refused = reserved();
        let short = Duration::from_millis(50);
        let one_by_one = [(silent.address, false), (good, true)];
        let addresses = [silent.address, good];
        assert_eq!(tried(&addresses, None, short).await, one_by_one);
        let nobody = [silent.address, refused];
        assert_eq!(
            tried(&nobody, Some(short), short).await,
            [(silent.address, false), (refused, false)]
        );
        assert_eq!(tried(&[good], Some(short), short).await, [(good, true)]);
        assert_eq!(tried(&[], Some(short), short).await, []);
    }
}
