//! Gives a stopped server a tree that may lack writes which clients have seen: a restored tree, or
//! a salvaged one.
//!
//! All sessions end, the zxids continue in an epoch that no client has seen, and a member does not
//! vote if another member remembers that the member has had data. Java starts from whatever it can
//! read, without any of this.

use std::sync::Arc;
use std::time::Duration;

use admin::backup::restore::begin_epoch;
use base::ids::{Epoch, Zxid};
use base::time::{AsMillis, WallTime};
use checkpoint::recovery::check_types;
use config::Config;
use context::settings::rules;
use datatree::session::RESTORED_TIMEOUT;
use datatree::tree::Tree;
use proto::additions::identity::MemberRecord;
use proto::additions::standing::MemberStanding;
use server::storage_config;
use storage::view::View;
use storage::{Epochs, Install, Locks, Storage, StorageConfig, repair};

use crate::common::arguments::advice_on_flags;
use crate::common::error::{Error, Result};
use crate::common::progress::Progress;
use crate::files::common::data;

/// Installs `tree` in an empty server. Clients may have seen zxids up to `seen`.
pub(crate) fn install_restored(
    config: &Config,
    mut store: Storage,
    mut tree: Tree,
    seen: Zxid,
) -> Result<()> {
    let install = stage(config, &store, &mut tree, seen)?;
    let epoch = tree.applied_zxid().epoch();
    let epochs = &mut store.epochs;

    // Also clears the flag left by an interrupted restore.
    epochs.set_restored(config.is_distributed())?;
    epochs.set_record(record(config))?;
    raise_accepted(epochs, epoch)?;
    accept_unseen_epoch(config, epochs, seen)?;

    install.switch(&mut store.log, &store.state)?;
    // Last, because with this epoch a member with an empty tree could win an election.
    Ok(epochs.set_current(epoch)?)
}

/// Opens the server's storage. If `view` is salvaged, its data replaces the files, which go into
/// the quarantine. The caller holds the `locks` of `config`, although the view may be of a
/// quarantined copy.
pub(crate) fn salvaged(config: &Config, view: &View, locks: &Arc<Locks>) -> Result<Storage> {
    data::complete_locks(config, locks)?;
    let storage = StorageConfig {
        autocreate: true,
        ..storage_config(config)
    };

    let Some(salvaged) = &view.salvaged else {
        let (store, tree) = storage::open_locked(&storage, Arc::clone(locks))?;
        renew_final_snapshot(config, &store, &tree)?;
        return Ok(store);
    };

    let mut tree = data::last_tree(view)?;
    let why = format!("the operator has salvaged data ({})", salvaged.why);
    let (mut store, _) = repair::open_interim(&storage, Arc::clone(locks), why)?;
    let install = stage(config, &store, &mut tree, view.log.last_zxid())?;

    let epoch = tree.applied_zxid().epoch();
    let epochs = &mut store.epochs;
    epochs.set_record(record(config))?;
    install.replace_damaged(epochs)?;
    epochs.set_restored(config.is_distributed())?;
    raise_accepted(epochs, epoch)?;

    // After a crash between these steps, neither tree may stand for election with the later of the
    // two epochs.
    epochs.set_current(epoch.min(epochs.current().unwrap_or(Epoch::ZERO)))?;
    install.switch(&mut store.log, &store.state)?;
    epochs.set_current(epoch)?;
    Ok(store)
}

/// Ends a tool's use of intact files like a clean stop, because opening them has removed the stop
/// mark.
pub(crate) fn renew_final_snapshot(config: &Config, store: &Storage, tree: &Tree) -> Result<()> {
    if config.files.snapshot_at_stop && store.files.are_covered_by(tree) {
        store.files.stage_final(tree)?.add()?;
    }
    Ok(())
}

/// Fails if the server would not start with this tree.
pub(crate) fn check_tree(config: &Config, tree: &Tree) -> Result<()> {
    check_types(tree).map_err(|error| {
        let advice = advice_on_flags(config);
        Error::failed(format!(
            "{error}. Here the flag is -Dzookeeper.extendedTypesEnabled=true. {advice}"
        ))
    })
}

/// Ends the tree's sessions, and writes the tree as a staged snapshot. A standalone server closes
/// the sessions here, in a new epoch. A member only gives the sessions a timeout of zero, so that
/// the next leader expires them. The log will be empty after the install: other members may have
/// reused the last zxids, so no learner may sync from the middle.
fn stage(config: &Config, store: &Storage, tree: &mut Tree, seen: Zxid) -> Result<Install> {
    check_tree(config, tree)?;
    if config.is_distributed() {
        for (id, _) in tree.sessions().collect::<Vec<_>>() {
            tree.restore_session(id, RESTORED_TIMEOUT);
        }
    } else {
        // No client is served here, and a missing flag may hide the provider of an enforced scheme.
        let mut open = config.clone();
        open.reloadable.enforced_schemes = Default::default();
        let rules = rules(&open)?;
        let epoch = unseen_epoch(seen.max(tree.exact_from()), WallTime::now());
        begin_epoch(tree, &rules, epoch);
    }

    let _progress = Progress::new("writing the snapshot", 0);
    if config.files.snapshot_at_stop {
        Ok(store.files.stage_final(tree)?)
    } else {
        Ok(store.files.stage(tree)?)
    }
}

fn record(config: &Config) -> MemberRecord {
    let standing = if config.is_distributed() {
        MemberStanding::Imported
    } else {
        MemberStanding::Intact
    };
    MemberRecord {
        standing,
        ..MemberRecord::default()
    }
}

/// Makes the next leader's epoch one that no client has seen. The history stays unchanged, because
/// members with a newer one must win the election. An observer cannot lead, and with a raised epoch
/// could not follow either.
pub(crate) fn accept_unseen_epoch(config: &Config, epochs: &mut Epochs, seen: Zxid) -> Result<()> {
    let own = config.member_id();
    if own.is_some_and(|own| config.membership.is_voter(own)) {
        raise_accepted(epochs, unseen_epoch(seen, WallTime::now()))?;
    }
    Ok(())
}

fn raise_accepted(epochs: &mut Epochs, epoch: Epoch) -> Result<()> {
    Ok(epochs.set_accepted(epochs.accepted().unwrap_or(Epoch::ZERO).max(epoch))?)
}

/// Picks an epoch that no client has seen. Elections and earlier restores of the same backup may
/// have used epochs beyond the backup's end, so the epoch also grows with wall-clock time, faster
/// than servers elect leaders.
pub(crate) fn unseen_epoch(seen: Zxid, now: WallTime) -> Epoch {
    /// No ensemble sustains a higher election rate.
    const EPOCH_LENGTH: Duration = Duration::from_secs(1);
    const YEAR_2020: WallTime = WallTime::from_millis(1_577_836_800_000);
    /// Java's epochs have 31 bits. Half of the range is left for elections, whatever the clock
    /// says.
    const BY_TIME_MAX: i64 = 1 << 30;
    let by_time = (now.millis_since(YEAR_2020) / EPOCH_LENGTH.millis_i64()).min(BY_TIME_MAX);
    Epoch(by_time.max(seen.epoch().next().0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_picks_unseen_epoch() {
        const HOUR: Duration = Duration::from_hours(1);
        let end = Zxid::new(Epoch(3), 7);
        let now = WallTime::from_millis(1_798_000_000_000);
        let first = unseen_epoch(end, now);
        // An election every two seconds.
        assert!(unseen_epoch(end, now + HOUR).0 > first.0 + 1800);
        for now in [WallTime::ZERO, now, WallTime::MAX] {
            let later = unseen_epoch(Zxid::new(first, 7), now);
            assert!(later > first && later.0 < i64::from(i32::MAX), "{now:?}");
        }
    }
}
