//! Counts the connections of a client port, and enforces `maxCnxns` and `maxClientCnxns`.
//!
//! A connection is open until the server ends its output, as after a four-letter command, and
//! closing from then until its task ends, usually because the client has closed too. Only open
//! connections count towards the limits. Java has no closing connections: it closes at once, which
//! resets the connection if input is unread, and can lose the last response.
//!
//! Closing connections need a bound of their own, or one address could take all file descriptors
//! with them. A connection that exceeds this bound goes on counting as open.

use std::net::IpAddr;
use std::sync::Arc;

use base::atomics::{AtomicBool, Ordering};
use base::hashing::RandomState;
use base::locks::Mutex;
use hashbrown::HashMap;

/// Maximum number of closing connections per port. A well-behaved client closes within one round
/// trip.
const CLOSING_MAX: usize = 64;

/// The connection slots of one port.
#[derive(Default)]
pub(crate) struct Slots(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    open: usize,
    open_by_ip: HashMap<IpAddr, usize, RandomState>,
    closing: usize,
}

/// Counts one connection until dropped.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    ip: IpAddr,
    /// Changes only while the counts are locked.
    is_closing: AtomicBool,
}

impl Slots {
    /// Counts a new connection, or returns Java's message for the limit that it would exceed. A
    /// limit of 0 means none.
    pub(crate) fn take(
        self: &Arc<Self>,
        ip: IpAddr,
        max: usize,
        per_ip_max: usize,
    ) -> Result<Slot, String> {
        let counts = &mut *self.0.lock();
        if max > 0 && counts.open >= max {
            return Err(format!("Too many connections max allowed is {max}"));
        }

        let of_ip = counts.open_by_ip.entry(ip).or_default();
        if per_ip_max > 0 && *of_ip >= per_ip_max {
            return Err(format!(
                "Too many connections from {ip} - max is {per_ip_max}"
            ));
        }

        *of_ip += 1;
        counts.open += 1;
        Ok(Slot {
            slots: self.clone(),
            ip,
            is_closing: AtomicBool::new(false),
        })
    }

    #[cfg(test)]
    pub(crate) fn open(&self) -> usize {
        self.0.lock().open
    }
}

impl Slot {
    /// Stops counting this connection towards the limits, unless too many are closing already.
    /// Idempotent.
    pub(crate) fn begin_closing(&self) {
        let mut counts = self.slots.0.lock();
        if counts.closing < CLOSING_MAX && !self.is_closing.swap(true, Ordering::Relaxed) {
            counts.remove_open(self.ip);
            counts.closing += 1;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.slots.0.lock();
        if self.is_closing.load(Ordering::Relaxed) {
            counts.closing -= 1;
        } else {
            counts.remove_open(self.ip);
        }
    }
}

impl Counts {
    fn remove_open(&mut self, ip: IpAddr) {
        self.open -= 1;
        if let Some(of_ip) = self.open_by_ip.get_mut(&ip) {
            *of_ip -= 1;
            if *of_ip == 0 {
                self.open_by_ip.remove(&ip);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;

    #[derive(Debug, Clone)]
    enum Step {
        Connect(IpAddr),
        EndOutput(Index),
        Close(Index),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (1..4_u8).prop_map(|host| Step::Connect([127, 0, 0, host].into())),
            any::<Index>().prop_map(Step::EndOutput),
            any::<Index>().prop_map(Step::Close),
        ]
    }

    proptest! {
        #[test]
        fn only_open_connections_count_towards_the_limits(
            max in 0..6_usize,
            per_ip_max in 0..4_usize,
            steps in prop::collection::vec(step(), 0..CLOSING_MAX),
        ) {
            let slots = Arc::<Slots>::default();
            // Each connection with its address, for as long as it is open.
            let mut all: Vec<(Slot, Option<IpAddr>)> = Vec::new();
            for step in steps {
                match step {
                    Step::Connect(ip) => {
                        let open = Vec::from_iter(all.iter().filter_map(|(_, open)| *open));
                        let of_ip = open.iter().filter(|other| **other == ip).count();
                        let fits = (max == 0 || open.len() < max) && (per_ip_max == 0 || of_ip < per_ip_max);
                        let taken = slots.take(ip, max, per_ip_max);
                        prop_assert_eq!(taken.is_ok(), fits);
                        all.extend(taken.map(|slot| (slot, Some(ip))));
                    }
                    _ if all.is_empty() => {}
                    Step::EndOutput(which) => {
                        let (slot, open) = which.get_mut(&mut all);
                        slot.begin_closing();
                        *open = None;
                    }
                    Step::Close(which) => drop(all.swap_remove(which.index(all.len()))),
                }
            }
            drop(all);
            let counts = slots.0.lock();
            prop_assert_eq!((counts.open, counts.open_by_ip.len(), counts.closing), (0, 0, 0));
        }
    }

    #[test]
    fn a_client_that_never_closes_gets_a_bounded_number_of_connections() {
        let slots = Arc::<Slots>::default();
        let command = |_| {
            let slot = slots.take([127, 0, 0, 1].into(), 0, 2).ok()?;
            slot.begin_closing();
            Some(slot)
        };
        let held = Vec::from_iter((0..2 * CLOSING_MAX).filter_map(command));
        assert_eq!(held.len(), CLOSING_MAX + 2);
    }
}
