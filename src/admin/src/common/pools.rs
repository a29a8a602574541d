//! The pools in which operators' requests run: four-letter commands, AdminServer commands, the
//! dashboard and Prometheus scrapes. Most of these need no authentication, so anybody can ask for
//! any amount of such work.
//!
//! The work runs on blocking threads, never on a thread that serves clients or members. Requests
//! wait for a permit, one request per connection, and waiting addresses are served round-robin.
//! There are several pools so that monitoring keeps working while a listing is built, a disk hangs
//! or a member is frozen. Probes bypass all: `/live`, `/ready`, and the four-letter commands that
//! take constant time.
//!
//! Clients determine the size of a listing, and its reader may be slow. Large listings are
//! therefore charged to the memory budget for output, and refused if there is no space.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use base::memory::{Account, Reservation};
use bytes::Bytes;
use net::fair_semaphore::FairSemaphore;
use net::http::{Response, StatusCode};

/// The number of threads in the cheap pool. All pools are small, because the allocator retains
/// megabytes for each thread that has built a response.
const CHEAP_THREADS: usize = 2;
const EXPENSIVE_THREADS: usize = 1;
pub(crate) const ENSEMBLE_THREADS: usize = 2;
/// The size from which a listing can be refused. Smaller listings are never refused, so that
/// operators can inspect a server that is short of memory.
const LARGE_BYTES_MIN: usize = 1 << 20;
/// Limit on the paths in one listing of watches or ephemerals, however much memory there is.
const LISTING_BYTES_MAX: usize = 64 << 20;

pub(crate) struct Pools {
    /// For work that reads counters, the list of connections, or a bounded part of the tree.
    pub cheap: Arc<FairSemaphore>,
    /// For work that reads the disk, or scans watches, ephemerals or children.
    pub expensive: Arc<FairSemaphore>,
    /// For work that waits for all members, and so for the other two pools of this member.
    pub ensemble: Arc<FairSemaphore>,
    output: Account,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many long lists are being sent, ask again later")]
pub(crate) struct NoSpace;

impl Pools {
    pub(crate) fn new(output: Account) -> Pools {
        Pools {
            cheap: Arc::new(FairSemaphore::new(CHEAP_THREADS, 0)),
            expensive: Arc::new(FairSemaphore::new(EXPENSIVE_THREADS, 0)),
            ensemble: Arc::new(FairSemaphore::new(ENSEMBLE_THREADS, 0)),
            output,
        }
    }

    /// The size at which a listing is truncated, so that it can be sent while little other output
    /// is waiting.
    pub(crate) fn listing_bytes_max(&self) -> usize {
        LISTING_BYTES_MAX.min(self.output.limit() / 4)
    }

    /// Refuses a large listing if the memory account for output has no space. Listings may fill
    /// only half of the account, so that a stranger cannot cause the eviction of clients.
    pub(crate) fn check_space(&self, listing: &str) -> Result<(), NoSpace> {
        let bytes = listing.len();
        if bytes >= LARGE_BYTES_MIN && self.output.used() + bytes > self.output.limit() / 2 {
            self.output.count_refusal();
            return Err(NoSpace);
        }
        Ok(())
    }

    /// Builds a listing in the expensive pool. The listing stays charged until the last of its
    /// bytes is dropped.
    pub(crate) async fn list(
        self: &Arc<Self>,
        remote: IpAddr,
        build: impl FnOnce() -> String + Send + 'static,
    ) -> io::Result<Result<Bytes, NoSpace>> {
        let pools = self.clone();
        // Charged under the permit, so that the next listing sees this one.
        let build_and_charge = move || {
            let mut text = build();
            pools.check_space(&text)?;
            text.shrink_to_fit();
            let _charge = pools.output.reserve(text.len());
            Ok(Bytes::from_owner(Listing { text, _charge }))
        };
        self.expensive.run(remote, build_and_charge).await
    }
}

/// Builds the content of an HTTP response in a pool.
pub(crate) async fn in_pool(
    pool: &FairSemaphore,
    remote: IpAddr,
    content_type: &str,
    build: impl FnOnce() -> String + Send + 'static,
) -> Response {
    match pool.run(remote, build).await {
        Ok(text) => Response::new(StatusCode::OK, content_type, text),
        Err(_) => Response::of_status(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

struct Listing {
    text: String,
    _charge: Reservation,
}

impl AsRef<[u8]> for Listing {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unsent_listings_take_at_most_half_of_the_output_budget() {
        let output = Account::with_limit(5 * LARGE_BYTES_MIN);
        let pools = Arc::new(Pools::new(output.clone()));
        let list = async |bytes| {
            let listed = pools.list([10, 0, 0, 1].into(), move || "x".repeat(bytes));
            listed.await.expect("the work does not panic")
        };
        let mut unsent = vec![list(LARGE_BYTES_MIN).await, list(LARGE_BYTES_MIN).await];
        assert_eq!(output.used(), 2 * LARGE_BYTES_MIN);
        assert_eq!(list(LARGE_BYTES_MIN).await.err(), Some(NoSpace));
        assert_eq!(output.refusals(), 1);
        assert!(list(LARGE_BYTES_MIN - 1).await.is_ok());
        unsent.pop();
        assert!(list(LARGE_BYTES_MIN).await.is_ok());
        unsent.clear();
        assert_eq!(output.used(), 0);
        assert!(list(pools.listing_bytes_max()).await.is_ok());
    }
}
