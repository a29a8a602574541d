//! Enters read-only mode after a period without a leader. Corresponds to the part of Java's `QuorumPeer.run` that
//! starts a `ReadOnlyZooKeeperServer`.

use std::sync::Arc;
use std::time::Duration;

use base::ids::Zxid;
use config::Config;
use pipeline::Role;
use storage::Epochs;
use zab::{Input, Status};

use crate::{Core, DeferredAction, QuorumPeer};

/// A successful election takes less time than this.
const GRACE_MIN: Duration = Duration::from_secs(2);

pub(super) fn grace(config: &Config) -> Option<Duration> {
    let tick = Duration::from_millis(u64::from(config.tick_ms));
    config.read_only_mode.then(|| GRACE_MIN.max(tick))
}

impl QuorumPeer {
    /// Called periodically. Persists the zxid up to which the log is known to be committed.
    pub fn note_committed(&self) {
        let zxid = self.pipeline.tree().applied_zxid();
        self.epochs.write(|epochs| epochs.note_committed(zxid.0));
    }

    /// Without a leader the commit point is unknown, so this applies only what was recorded as committed, possibly
    /// before a restart.
    pub(super) fn begin_read_only(self: &Arc<Self>) {
        let committed = self.epochs.read(Epochs::committed);
        let mut core = self.core.lock();
        let status = core.peer.status();
        if !core.peer.has_tree() || core.peer.exclusion().is_some() {
            // The tree is still being loaded after an interrupted snapshot, or is foreign, so try again later.
            self.reset_read_only_timer(&mut core, status);
        } else if status == Status::Looking && !core.peer.withholds_tree() {
            if let Some(committed) = committed {
                self.step(&mut core, Input::WasCommitted(Zxid(committed)));
            }
            core.deferred.push_back(DeferredAction::ServeReadOnly);
        }
        self.finish(core);
    }

    /// Clears the fuzzy flag. Call this once the tree has a leader's complete history.
    pub(super) fn tree_is_exact(&self) {
        if self.epochs.read(Epochs::is_fuzzy) {
            let zxid = self.pipeline.tree().applied_zxid();
            if let Err(e) = self.epochs.write(|epochs| epochs.set_exact_from(zxid.0)) {
                storage::fatal(&e);
            }
        }
    }

    pub(super) fn serve_read_only(&self) {
        if self.core.lock().peer.record().has_lost_data {
            tracing::warn!("not serving read-only: this member has lost its data");
            return;
        }
        if self.epochs.read(Epochs::is_fuzzy) {
            tracing::warn!(
                "not serving read-only: the synchronisation with the last leader is incomplete"
            );
            return;
        }
        self.pipeline.serve_read_only();
        if self.pipeline.role() != Role::ReadOnly {
            return;
        }
        tracing::info!("Read-only server started");
        self.log_serving("a read-only server, as there is no leader");
    }

    /// Call this on every status change. Cancels the read-only timer, and starts a new one if this server is looking
    /// for a leader.
    pub(super) fn reset_read_only_timer(self: &Arc<Self>, core: &mut Core, status: Status) {
        if let Some(waiting) = core.read_only_timer.take() {
            waiting.abort();
        }
        let Some(grace) = self.settings.read_only_after else {
            return;
        };
        if status != Status::Looking {
            return;
        }
        let member = self.clone();
        let task = self.runtime.spawn(async move {
            tokio::time::sleep(grace).await;
            member.begin_read_only();
        });
        core.read_only_timer = Some(task.abort_handle());
    }
}
