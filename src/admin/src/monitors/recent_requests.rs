//! Measures each client's recent rate of requests: the current total minus the total one to two
//! minutes ago.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::ids::ConnId;
use base::locks::{Mutex, Rank};
use connection::Connections;
use connection::client::Client;

const RECENT_WINDOW: Duration = Duration::from_mins(1);

/// Each client's request count at two earlier times.
pub(crate) struct RecentRequests(Mutex<[(Instant, HashMap<ConnId, u64>); 2]>);

impl Default for RecentRequests {
    fn default() -> RecentRequests {
        RecentRequests(Rank::Monitor.mutex([(); 2].map(|()| (Instant::now(), HashMap::new()))))
    }
}

impl RecentRequests {
    /// Returns the client's requests per hour, averaged since the older of the two counts.
    pub(crate) fn per_hour(&self, client: &Client) -> i64 {
        let (since, totals) = &self.0.lock()[0];
        let before = totals.get(&client.id).copied().unwrap_or(0);
        let received = client.stats.received.load(Ordering::Relaxed);
        (received.saturating_sub(before) * 3600 / since.elapsed().as_secs().max(1)) as i64
    }

    /// Records each client's request count, at most once a minute. Rates are averaged since the
    /// count before the last.
    pub(crate) fn record_counts(&self, connections: &Connections) {
        let mut totals = self.0.lock();
        if totals[1].0.elapsed() < RECENT_WINDOW {
            return;
        }
        let clients = connections.all().into_iter();
        let received =
            clients.map(|client| (client.id, client.stats.received.load(Ordering::Relaxed)));
        totals.swap(0, 1);
        totals[1] = (Instant::now(), received.collect());
    }
}
