//! The thread that ticks the state machine, and so sends the pings.
//!
//! Silence deposes a leader within the failure timeout, so a ping must not wait for the runtime: its workers may be
//! reading the log or applying a large transaction. This thread does neither. It takes the core, writes to sockets
//! without blocking, and leaves deferred work to the runtime.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::ids::LinkId;
use zab::Input;

use crate::QuorumPeer;

impl QuorumPeer {
    /// The thread ends when the member leaves.
    pub(super) fn start_timer(self: &Arc<Self>) {
        let member = self.clone();
        let run = move || {
            while member.await_deadline() {
                member.tick();
            }
        };
        base::process::thread("quorum-timer", run).expect("cannot spawn a thread at startup");
    }

    /// Returns false if the member is leaving.
    fn await_deadline(&self) -> bool {
        let mut core = self.core.lock();
        while !self.leaving.load(Ordering::Relaxed) {
            core.wake_at = core.peer.deadline();
            match core.wake_at.map(|at| at.ms_since(self.now())) {
                Some(0) => return true,
                Some(ms) => {
                    self.timer.wait_for(&mut core, Duration::from_millis(ms));
                }
                None => self.timer.wait(&mut core),
            }
        }
        false
    }

    fn tick(self: &Arc<Self>) {
        let mut core = self.core.lock();
        if self.leaving.load(Ordering::Relaxed) {
            return;
        }
        let now = self.now();
        if core.peer.is_contact_overdue(now) {
            for link in self.links_with_unread_input() {
                self.step_at(now, &mut core, Input::Unread(link));
                // The worker that polled the sockets may be blocked. An empty task wakes another one to take over.
                self.runtime.spawn(async {});
            }
        }
        self.step_at(now, &mut core, Input::Tick);
        if core.peer.serving().is_none() {
            self.report_exclusion(&mut core);
        }
        self.finish_with(core, QuorumPeer::run_deferred_later);
    }

    fn links_with_unread_input(&self) -> Vec<LinkId> {
        let mut links: Vec<_> = self.links.lock().values().cloned().collect();
        links.sort_unstable_by_key(|link| link.id);
        let unread = links.iter().filter(|link| link.has_unread());
        unread.map(|link| link.id).collect()
    }
}
