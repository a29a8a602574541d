//! Runs TLS handshakes on blocking threads, so that no I/O thread waits for them. An
//! unauthenticated client can replay the same hello again and again, and each costs a signature
//! that takes milliseconds.
//!
//! Must not know the socket type.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use rustls::pki_types::UnixTime;
use security::tls::context::{Current, TlsContext};
use security::tls::session::Session;

use crate::denied;
use crate::fair_semaphore::FairSemaphore;

/// Half of the cores compute handshake steps concurrently, within these bounds.
const STEPS_MIN: usize = 4;
const STEPS_MAX: usize = 16;
/// This many addresses get one spare permit each.
const SPARE_STEPS_MAX: usize = 8;

/// Runs the steps of handshakes. A step goes as far as the socket allows, and never waits for the
/// peer.
pub static OF_CLIENTS: LazyLock<FairSemaphore> = LazyLock::new(pool);
/// Runs the handshake steps of members and HTTP, which must not queue behind thousands of clients.
pub(super) static OF_MEMBERS_AND_HTTP: LazyLock<FairSemaphore> = LazyLock::new(pool);

fn pool() -> FairSemaphore {
    let half = std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
    FairSemaphore::new(half.clamp(STEPS_MIN, STEPS_MAX), SPARE_STEPS_MAX)
}

/// Runs the checks that follow every handshake: a resumed session's certificate, revocation, and
/// the host name. The last two may block, and run under a permit of `pool`. `current` is the TLS
/// configuration that the handshake used. `dialled` is the host that this server has dialled, or
/// `None` for an inbound connection.
pub async fn check_peer(
    pool: &FairSemaphore,
    context: &Arc<TlsContext>,
    current: Arc<Current>,
    session: Option<&Session>,
    remote: IpAddr,
    dialled: Option<&str>,
) -> io::Result<()> {
    let session = session.ok_or_else(|| denied("the connection does not use TLS"))?;
    current
        .check_resumed(session, UnixTime::now())
        .map_err(denied)?;

    let chain = session.peer_certificates().unwrap_or_default();
    if chain.is_empty() || !context.checks_peers() {
        return Ok(());
    }

    let context = context.clone();
    let host = dialled.map(str::to_owned);
    let check = move || context.check_peer(&chain, remote, host.as_deref(), &current);
    pool.run(remote, check)
        .await
        .map_err(denied)?
        .map_err(denied)
}
