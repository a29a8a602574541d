//! Deletes empty containers and expired TTL znodes, one at a time, so that clients do not wait for all of them.
//! Corresponds to Java's `ContainerManager`.

use std::time::{Duration, Instant};

use pipeline::Pipeline;

pub(super) struct Containers {
    interval: Duration,
    pause: Duration,
    /// Candidates from the last scan that are not yet deleted.
    outdated: std::vec::IntoIter<String>,
    next_look: Instant,
    /// When to call [`Containers::act`] again.
    pub next: Instant,
}

impl Containers {
    pub(crate) fn new(settings: &config::Container, now: Instant) -> Containers {
        let per_minute = u64::from(settings.deletions_per_minute_max);
        let interval = if per_minute == 0 {
            Duration::from_secs(365 * 24 * 3600)
        } else {
            settings.check_interval
        };
        Containers {
            interval,
            pause: Duration::from_millis(60_000 / per_minute.max(1)),
            outdated: Vec::new().into_iter(),
            next_look: now + interval,
            next: now + interval,
        }
    }

    /// Removes one node if one is due.
    pub(crate) fn act(&mut self, pipeline: &Pipeline, now: Instant) {
        if now < self.next {
            return;
        }
        if self.outdated.len() == 0 && now >= self.next_look {
            self.next_look = now + self.interval;
            self.outdated = pipeline.outdated_nodes().into_iter();
        }
        let next = self.outdated.next();
        if next.is_some_and(|path| pipeline.remove_outdated(&path)) {
            self.next = now + self.pause;
        } else {
            // Nothing is left to delete, or this server is not the leader.
            self.outdated = Vec::new().into_iter();
            self.next = self.next_look.max(now);
        }
    }
}
