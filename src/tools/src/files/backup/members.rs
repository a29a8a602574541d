//! Backs up from several members: the next one is asked if a member lacks the log since the last
//! run, or fails.
//!
//! A run that ends early leaves a valid backup, which the next member continues. A gap is accepted
//! only after all members have been asked. The first member decides which ensemble is meant.

use std::path::Path;

use proto::additions::identity::EnsembleId;

use super::source::Source;
use super::{BackupSummary, OnGap, RunOptions, take_from};
use crate::common::error::{Error, Result, bail};
use crate::common::progress::note;

/// Runs [`take_from`] on one member after the other, until a run succeeds. `others` is only
/// advanced when another member is needed.
pub(super) fn take_from_any<S: Source>(
    first: S,
    others: impl Iterator<Item = Result<S>>,
    dir: &Path,
    options: RunOptions,
) -> Result<BackupSummary> {
    let identity = first.extent()?.identity;
    let others = others.filter_map(|member| of_ensemble(member, identity).inspect_err(warn).ok());

    let mut failure = LastFailure(None);
    let mut lacking = Vec::new();
    for (index, member) in std::iter::once(first).chain(others).enumerate() {
        let is_first = index == 0;
        let without_gap = RunOptions {
            may_rotate: options.may_rotate && is_first,
            on_gap: OnGap::Fail,
            ..options
        };

        failure.pass_over();
        match take_from(&member, dir, without_gap) {
            Ok(summary) => return Ok(summary),
            Err(Error::LogPurged) => lacking.push(member),
            Err(error @ Error::OtherHistory(_)) if is_first => return Err(error),
            Err(error) => failure.0 = Some(error),
        }
    }

    // No member continues the backup without a gap, so accept a gap now.
    for member in lacking {
        failure.pass_over();
        match take_from(&member, dir, options) {
            Ok(summary) => return Ok(summary),
            Err(error) => failure.0 = Some(error),
        }
    }

    Err(failure.0.unwrap_or(Error::LogPurged))
}

/// The failure of the latest attempt, which is the result unless another attempt follows.
struct LastFailure(Option<Error>);

impl LastFailure {
    /// Prints the failure as a warning, because another attempt follows.
    fn pass_over(&mut self) {
        if let Some(error) = self.0.take() {
            warn(&error);
        }
    }
}

/// Accepts a member that responds, and has this identity.
fn of_ensemble<S: Source>(member: Result<S>, identity: Option<EnsembleId>) -> Result<S> {
    let member = member?;
    if member.extent()?.identity != identity {
        bail!("it belongs to another ensemble than the first one in --server");
    }
    Ok(member)
}

fn warn(error: &Error) {
    match error {
        // The error's own advice would be wrong, because another member may still continue the
        // backup.
        Error::OtherHistory(why) => note(format!("warning: passing over a member: {why}")),
        _ => note(format!("warning: passing over a member: {error}")),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::assert_matches;

    use storage::testing::golden_txns;

    use super::*;
    use crate::files::backup::local::LocalServer;
    use crate::files::backup::manifest::Manifest;
    use crate::files::backup::take;
    use crate::testing::installed;

    #[test]
    fn gap_remains_only_if_no_member_continues_the_backup() {
        const WHOLE: usize = 0;
        const FOREIGN: usize = 2;
        let txns = golden_txns();
        let mut foreign = txns.clone();
        *foreign[3].1.last_mut().unwrap() ^= 1;
        let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
        let earlier = installed(dirs[3].path(), &txns[..4], 2);
        let configs = [
            installed(dirs[0].path(), &txns[..9], 2),
            installed(dirs[1].path(), &txns[..9], 7),
            installed(dirs[2].path(), &foreign[..9], 2),
        ];
        // The fourth kind of member is down.
        let open = |kind: usize| {
            LocalServer::open(
                configs.get(kind).ok_or(Error::failed("down"))?,
                None,
                Default::default(),
            )
        };
        for case in 0..3 * 4 * 4 {
            let kinds @ [first, others @ ..] = [case / 16, case / 4 % 4, case % 4];
            let to = tempfile::tempdir().unwrap();
            take(&earlier, to.path(), false).unwrap();
            let taken = take_from_any(
                open(first).unwrap(),
                others.into_iter().map(open),
                to.path(),
                RunOptions::default(),
            );
            if first == FOREIGN {
                assert_matches!(taken, Err(Error::OtherHistory(_)), "{kinds:?}");
                continue;
            }
            let has_gap = !kinds.contains(&WHOLE);
            assert_eq!(taken.unwrap().gap, has_gap, "{kinds:?}");
            let manifest = Manifest::read(to.path()).unwrap().unwrap();
            assert_eq!(manifest.last_zxid(), txns[8].0);
            assert_eq!(
                manifest.chain(txns[1].0, txns[8].0).is_none(),
                has_gap,
                "{kinds:?}"
            );
        }
    }
}
