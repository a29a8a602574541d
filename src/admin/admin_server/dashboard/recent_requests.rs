//! A client's recent request count is the current total minus the total one to two minutes ago.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::ids::ConnId;
use base::locks::{Mutex, Rank};
use pipeline::Pipeline;

const RECENT_WINDOW: Duration = Duration::from_secs(60);

/// Each client's request count at two earlier times.
pub(super) struct RecentRequests(pub Mutex<[(Instant, HashMap<ConnId, u64>); 2]>);

impl Default for RecentRequests {
    fn default() -> RecentRequests {
        RecentRequests(Rank::Monitor.mutex([(); 2].map(|()| (Instant::now(), HashMap::new()))))
    }
}

impl RecentRequests {
    /// Call every few seconds. Records each client's request count once a minute.
    pub(crate) fn beat(&self, pipeline: &Pipeline) {
        let mut totals = self.0.lock();
        if totals[1].0.elapsed() < RECENT_WINDOW {
            return;
        }
        let clients = pipeline.connections.all().into_iter();
        let received =
            clients.map(|client| (client.id, client.stats.received.load(Ordering::Relaxed)));
        totals.swap(0, 1);
        totals[1] = (Instant::now(), received.collect());
    }
}
