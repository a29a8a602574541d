//! Replaces the whole tree: with a leader's snapshot, or with an operator's backup.

use base::ids::Zxid;
use context::Context;
use datatree::tree::Tree;
use storage::{Install, Log, StateStore, StorageError, release_memory};

use crate::recovery;

/// Replaces this server's tree, on disk and in memory, with the tree staged in `install`. Runs on
/// the log writer; the old tree stays readable until the last step. A member may still be applying
/// transactions that were committed before it lost its leader. After an error the process must
/// stop.
pub fn install(
    context: &Context,
    state: &StateStore,
    new: Tree,
    install: Install,
    log: &mut Log,
) -> Result<(), StorageError> {
    let old = {
        let _no_delivery = context.applying.lock();
        let mut tree = context.tree.write();
        install.switch(log, state)?;
        context.replace_tree(&mut tree, new)
    };

    // Freeing a large tree is slow, so do it outside the lock.
    drop(old);
    Ok(())
}

/// Frees the tree to make space for a snapshot, and leaves a placeholder. The stores keep
/// everything up to `committed`. Runs on the log writer, and is followed by [`install`] or
/// [`reload_tree`].
pub fn release_tree(context: &Context, state: &StateStore, committed: Zxid) {
    let old = {
        let _no_delivery = context.applying.lock();
        let mut tree = context.tree.write();
        assert!(!tree.is_placeholder() && tree.applied_zxid() <= committed);
        state.abandon_checkpoint();
        let placeholder = tree.placeholder(committed);
        context.replace_tree(&mut tree, placeholder)
    };

    drop(old);
    release_memory();
}

/// Undoes [`release_tree`] by loading the state and replaying the log, as a restart would.
/// `is_fuzzy`: see [`storage::Epochs::is_fuzzy_at`]. After an error the process must stop.
pub fn reload_tree(
    context: &Context,
    state: &StateStore,
    is_fuzzy: bool,
) -> Result<(), StorageError> {
    release_memory();
    let committed = {
        let tree = context.tree.read();
        assert!(tree.is_placeholder(), "only a released tree is reloaded");
        tree.applied_zxid()
    };

    let mut tree = state.reload(committed, is_fuzzy)?;
    recovery::remove_orphans(&mut tree);
    *context.tree.write() = tree;
    Ok(())
}
