//! Runs TLS handshakes on blocking threads, so that no I/O thread waits for them. An unauthenticated client can replay
//! the same hello again and again, and each costs a signature that takes milliseconds.
//!
//! Must not know the socket type.

use std::io;
use std::net::IpAddr;
use std::sync::LazyLock;

use security::tls::session::Handshake;

use crate::fair_semaphore::FairSemaphore;
use crate::io_thread;

/// Handshake steps computed concurrently, or half the cores if that is more.
const STEPS_MAX: usize = 4;
/// This many addresses get one spare permit each.
const SPARE_STEPS_MAX: usize = 8;

pub struct Handshakes(LazyLock<FairSemaphore>);

pub static OF_CLIENTS: Handshakes = Handshakes::new();
/// For members and HTTP, which must not queue behind thousands of clients.
pub(super) static OF_OTHERS: Handshakes = Handshakes::new();

impl Handshakes {
    const fn new() -> Handshakes {
        Handshakes(LazyLock::new(|| {
            FairSemaphore::new(io_thread::count(STEPS_MAX), SPARE_STEPS_MAX)
        }))
    }

    /// Runs `step`, which advances a handshake as far as the socket allows and never waits for the peer.
    pub async fn step(
        &self,
        remote: IpAddr,
        step: impl FnOnce() -> io::Result<Handshake> + Send + 'static,
    ) -> io::Result<Handshake> {
        self.0.run(remote, step).await?
    }
}
