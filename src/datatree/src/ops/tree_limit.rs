//! Refuses writes that would grow the tree beyond the memory of this server or of another voter.
//! The error is the one for a full disk. Only prep refuses, so a follower applies whatever is
//! committed.

use std::time::Duration;

use base::atomics::{AtomicUsize, Ordering};
use base::memory::{Account, MemoryBudget};
use proto::ErrorCode;

use super::write_context::WriteContext;
use super::{LogRateLimit, leading_path};
use crate::tree::Tree;

/// Writes may not use the last 1/`RESERVED_PART` of the limit, which is for new sessions and for
/// checkpoints.
const RESERVED_PART: usize = 16;
const LOG_PAUSE: Duration = Duration::from_mins(1);

/// The memory limit for the tree: the lower of this server's own limit and, on a leader, those of
/// the other voters.
pub struct TreeLimit {
    account: Account,
    /// On a leader: the lowest limit of the other voters' tree accounts.
    of_voters: AtomicUsize,
    log: LogRateLimit,
}

impl Default for TreeLimit {
    fn default() -> TreeLimit {
        TreeLimit::new(MemoryBudget::unlimited().tree)
    }
}

impl TreeLimit {
    pub fn new(account: Account) -> TreeLimit {
        TreeLimit {
            account,
            of_voters: AtomicUsize::new(usize::MAX),
            log: LogRateLimit::default(),
        }
    }

    pub fn set_lowest_of_voters(&self, bytes: Option<usize>) {
        self.of_voters
            .store(bytes.unwrap_or(usize::MAX), Ordering::Relaxed);
    }

    /// The bound for [`Tree::memory_bytes`].
    fn memory_bytes_max(&self) -> usize {
        let of_voters = self.of_voters.load(Ordering::Relaxed);
        self.account.guaranteed().min(of_voters)
    }

    /// The size up to which writes may grow [`Tree::content_bytes`].
    pub fn content_bytes_max(&self) -> usize {
        let bytes = self.memory_bytes_max();
        bytes - bytes / RESERVED_PART
    }

    /// Names the server that sets the limit, for log messages.
    pub fn owner(&self) -> &'static str {
        if self.memory_bytes_max() < self.account.guaranteed() {
            "the voter with the least memory"
        } else {
            "this server"
        }
    }

    /// Whether the tree stays within both limits, for the content and for all its memory, after
    /// growing by `growth` bytes.
    fn fits(&self, tree: &Tree, growth: isize) -> bool {
        tree.content_bytes().saturating_add_signed(growth) <= self.content_bytes_max()
            && tree.memory_bytes().saturating_add_signed(growth) <= self.memory_bytes_max()
    }

    /// Says why writes are refused and what the operator can do, if the tree is within a tenth of a
    /// limit. `None` otherwise.
    pub fn explain_if_nearly_full(&self, tree: &Tree) -> Option<String> {
        let tenth = (self.content_bytes_max() / 10) as isize;
        (!self.fits(tree, tenth)).then(|| self.explain_refusal(tree, tenth))
    }

    /// Builds the message for a write of `growth` bytes that does not fit: what takes the memory,
    /// and what the operator can do. The cause is the content itself, or else the larger of the
    /// free slots and what a checkpoint holds.
    pub(super) fn explain_refusal(&self, tree: &Tree, growth: isize) -> String {
        let free_slots = tree.free_slot_bytes();
        let checkpoint = tree.checkpoint_bytes();
        let content = tree.content_bytes().saturating_add_signed(growth);

        let (bytes_max, advice) = if content > self.content_bytes_max() {
            (self.content_bytes_max(), "delete znodes".to_owned())
        } else if free_slots > checkpoint {
            let advice = format!(
                "deleted znodes left {} MiB of free slots between the remaining znodes: restart the servers one at a \
                 time to release the slots",
                free_slots >> 20
            );
            (tree.content_bytes(), advice)
        } else {
            let advice = format!(
                "{} MiB are held for a checkpoint: wait for the checkpoint",
                checkpoint >> 20
            );
            (tree.content_bytes(), advice)
        };

        format!(
            "refusing writes that grow the tree beyond {} MiB; {advice}, or give {} more memory",
            bytes_max >> 20,
            self.owner()
        )
    }
}

/// Refuses a validated request if it grows the tree beyond the limit. `record` is the transaction's
/// record. For a multi, the net effect counts.
pub(super) fn check(ctx: &mut WriteContext<'_>, record: &[u8]) -> Result<(), ErrorCode> {
    let limit = &ctx.rules.tree_limit;
    if !ctx.pending.request_grows_tree() || limit.fits(ctx.tree, ctx.pending.tree_growth(ctx.tree))
    {
        return Ok(());
    }

    limit.account.count_refusal();
    if limit.log.admit(ctx.time, LOG_PAUSE) {
        tracing::error!(
            session = %ctx.session,
            path = ?leading_path(record),
            "the memory is nearly full: {}",
            limit.explain_refusal(ctx.tree, ctx.pending.tree_growth(ctx.tree))
        );
    }
    Err(ErrorCode::SYSTEM_ERROR)
}
