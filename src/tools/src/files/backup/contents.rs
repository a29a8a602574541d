//! Finds out what a backup's directory can restore, which may be less than its manifest lists.
//!
//! A clean-up job may have deleted a file, and a copy from a bucket may lack those that were still
//! to be uploaded. For example, if the manifest lists a snapshot and three logs, and the third log
//! is missing, everything up to the end of the second log can still be restored.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use base::ids::Zxid;
use base::time::WallTime;

use super::manifest::{FileState, Manifest, SealedFile};
use crate::common::progress::{Progress, note};
use crate::common::text::count;

/// How many defects are printed. After a clean-up job there may be hundreds of defects, which would
/// hide the advice.
const DEFECTS_SHOWN_MAX: usize = 5;

/// How a file is compared with its line in the manifest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Check {
    /// Finds files that are missing or truncated, and reads none.
    #[default]
    Size,
    /// Reads every file, and so also finds changed bytes.
    Checksum,
}

/// A manifest, and those of its files that can be used.
pub(crate) struct Contents {
    pub listed: Manifest,
    /// The same manifest without the files that cannot be used.
    pub usable: Manifest,
    /// What is wrong with each file that should be there. A file that has expired, or whose loss
    /// has been reported, may be absent.
    pub defects: Vec<String>,
}

/// A part of the history that can be restored: a snapshot, and the log that follows it without a
/// gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub zxids: RangeInclusive<Zxid>,
    /// The times for which the span has every transaction. May be empty.
    pub times: RangeInclusive<WallTime>,
}

impl Contents {
    /// Compares the directory with its manifest. A file that matches is usable even if it has
    /// expired or was lost, because `dir` may be a copy that still has the file.
    pub(crate) fn check(dir: &Path, listed: Manifest, check: Check) -> Contents {
        let progress = Progress::new("checking files", listed.files().count() as u64);
        let mut defects = Vec::new();
        let usable = listed.filter(|file| {
            let checked = match check {
                Check::Size => file.check_size(dir),
                Check::Checksum => file.verify(dir).map(drop),
            };
            if let Err(defect) = &checked
                && file.is_present()
            {
                defects.push(defect.to_string());
            }
            progress.add(1);
            checked.is_ok()
        });

        Contents {
            listed,
            usable,
            defects,
        }
    }

    /// The contents according to the manifest alone: the files that are neither lost nor expired.
    pub(crate) fn present(listed: Manifest) -> Contents {
        Contents {
            usable: listed.filter(SealedFile::is_present),
            listed,
            defects: Vec::new(),
        }
    }

    /// Returns the manifest, in which each file with a defect is now marked as lost.
    pub(crate) fn into_marked_manifest(self) -> Manifest {
        let usable: BTreeSet<&str> = self.usable.files().map(|file| &*file.name).collect();
        let mut manifest = self.listed;
        for file in manifest.files_mut() {
            if file.is_present() && !usable.contains(&*file.name) {
                file.state = FileState::Lost;
            }
        }
        manifest
    }

    pub(crate) fn warn_of_defects(&self) {
        for defect in self.defects.iter().take(DEFECTS_SHOWN_MAX) {
            note(format!("warning: {defect}"));
        }
        if let Some(more @ [_, ..]) = self.defects.get(DEFECTS_SHOWN_MAX..) {
            let more = count(more.len() as u64, "more file");
            note(format!("warning: and {more}"));
        }
    }

    /// The newest zxid that can be restored. `None` if no snapshot is usable.
    pub(crate) fn newest_zxid(&self) -> Option<Zxid> {
        self.spans().last().map(|span| *span.zxids.end())
    }

    /// Whether the backup's last transaction can be restored.
    pub(crate) fn reaches_end(&self) -> bool {
        self.newest_zxid() == Some(self.listed.last_zxid())
    }

    /// All that can be restored, in order. Between two spans a file is missing, or the server had
    /// purged its log before the next backup.
    pub(crate) fn spans(&self) -> Vec<Span> {
        let mut bases = Vec::from_iter(&self.usable.bases);
        bases.sort_by_key(|base| base.zxid);

        let mut spans: Vec<Span> = Vec::new();
        for base in bases {
            let (last, last_time) = self.usable.reached(base.zxid);
            let until = if last == self.listed.last_zxid() {
                self.listed.reached_at()
            } else if last < self.listed.reached(base.zxid).0 {
                // The next log is missing. It may begin in the same millisecond, and even before
                // the snapshot was taken.
                last_time - Duration::from_millis(1)
            } else {
                // The time of the last run before a gap is unknown.
                last_time.max(base.taken_at)
            };

            match spans.last_mut() {
                Some(span) if span.zxids.contains(&base.zxid) => {
                    span.zxids = *span.zxids.start()..=last;
                    span.times = *span.times.start()..=until.max(*span.times.end());
                }
                _ => spans.push(Span {
                    zxids: base.zxid..=last,
                    times: base.taken_at..=until,
                }),
            }
        }
        spans
    }

    /// Describes the restorable zxids, as in "zxid 0x5, and any zxid from 0x9 to 0x14".
    pub(crate) fn zxids(&self) -> String {
        let spans = self.spans();
        if spans.is_empty() {
            return "nothing, because no snapshot is intact".to_owned();
        }
        let told = spans.iter().map(|span| describe_zxids(&span.zxids));
        Vec::from_iter(told).join(", and ")
    }

    /// Describes the restorable times, as in "any time from T1 to T2". `None` if there are none.
    pub(crate) fn times(&self) -> Option<String> {
        let spans = self.spans().into_iter().map(|span| span.times);
        let spans = spans.filter(|times| !times.is_empty());
        let told = spans.map(|times| format!("from {} to {}", times.start(), times.end()));
        let told = Vec::from_iter(told);
        (!told.is_empty()).then(|| format!("any time {}", told.join(", and ")))
    }
}

pub(crate) fn describe_zxids(zxids: &RangeInclusive<Zxid>) -> String {
    match (zxids.start(), zxids.end()) {
        (first, last) if first == last => format!("zxid {last}"),
        (first, last) => format!("any zxid from {first} to {last}"),
    }
}

/// Describes what the spans `before` could restore and the spans `after` cannot. `after` comes from
/// a subset of the same files.
pub(crate) fn describe_losses(before: &[Span], after: &[Span]) -> Vec<String> {
    let mut losses = Vec::new();
    for whole in before {
        // The first zxid that no remaining span has covered so far, and roughly its time.
        let (mut from, mut from_time) = (*whole.zxids.start(), *whole.times.start());
        let mut lose = |from: Zxid, to: Zxid, from_time: WallTime, to_time: WallTime| {
            if from <= to {
                let (zxids, to_time) = (describe_zxids(&(from..=to)), to_time.max(from_time));
                losses.push(format!("{zxids}, from about {from_time} to {to_time}"));
            }
        };

        let is_part = |span: &&Span| whole.zxids.contains(span.zxids.start());
        for part in after.iter().filter(is_part) {
            let (first, taken_at) = (*part.zxids.start(), *part.times.start());
            lose(from, first.previous(), from_time, taken_at);
            (from, from_time) = (part.zxids.end().next(), taken_at.max(*part.times.end()));
        }
        lose(from, *whole.zxids.end(), from_time, *whole.times.end());
    }
    losses
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::backup::manifest::{Base, Segment};

    /// Snapshots at the zxids 10 and 22, and a log for every five zxids up to 30. A zxid's time is
    /// ten times its number, and each snapshot was taken a little later.
    fn manifest() -> Manifest {
        let file = |name: String| SealedFile {
            name,
            bytes: 1,
            sha256: String::new(),
            state: FileState::Present,
        };
        let base = |zxid: i64| Base {
            zxid: Zxid(zxid),
            taken_at: WallTime::from_millis(zxid * 10 + 5),
            file: file(format!("snapshot.{zxid}")),
        };
        let segment = |after: i64| Segment {
            after: Zxid(after),
            last: Zxid(after + 5),
            last_time: WallTime::from_millis((after + 5) * 10),
            last_crc: 0,
            file: file(format!("log.{}", after + 1)),
        };
        Manifest {
            id: None,
            bases: [10, 22].map(base).into(),
            segments: (10..30).step_by(5).map(segment).collect(),
            until: WallTime::from_millis(333),
        }
    }

    fn without(names: &[&str]) -> Contents {
        let mut manifest = manifest();
        let lost = manifest.files_mut().filter(|f| names.contains(&&*f.name));
        lost.for_each(|file| file.state = FileState::Lost);
        Contents::present(manifest)
    }

    /// A span's first and last zxid, and its first and last time if it has any.
    type Numbers = (i64, i64, Option<(i64, i64)>);

    fn spans(names: &[&str]) -> Vec<Numbers> {
        let numbers = |Span { zxids, times }| {
            let ms = (times.start().as_millis(), times.end().as_millis());
            let ms = (!times.is_empty()).then_some(ms);
            (zxids.start().0, zxids.end().0, ms)
        };
        without(names).spans().into_iter().map(numbers).collect()
    }

    #[test]
    fn missing_file_ends_a_span_until_the_next_snapshot() {
        let second = (22, 30, Some((225, 333)));
        assert_eq!(spans(&[]), [(10, 30, Some((105, 333)))]);
        assert_eq!(spans(&["snapshot.22"]), spans(&[]));
        assert_eq!(spans(&["snapshot.10"]), [second]);
        assert_eq!(spans(&["log.16"]), [(10, 15, Some((105, 149))), second]);
        assert_eq!(spans(&["log.26"]), [(10, 25, Some((105, 249)))]);
        assert_eq!(spans(&["snapshot.10", "snapshot.22"]), []);
    }

    /// Writes between the snapshot's zxid and its time may be in the missing log.
    #[test]
    fn snapshot_without_its_log_covers_no_time() {
        let first = (10, 20, Some((105, 199)));
        assert_eq!(spans(&["log.21"]), [first, (22, 22, None)]);
        assert!(!without(&["log.21"]).reaches_end());
    }

    #[test]
    fn losses_are_the_zxids_between_the_remaining_spans() {
        let lost = |names: &[&str]| {
            let losses = describe_losses(&without(&[]).spans(), &without(names).spans());
            let zxids = losses.iter().filter_map(|loss| loss.split(',').next());
            zxids.collect::<Vec<_>>().join("; ")
        };
        assert_eq!(lost(&["snapshot.22"]), "");
        assert_eq!(lost(&["snapshot.10"]), "any zxid from 0xa to 0x15");
        assert_eq!(lost(&["log.21"]), "zxid 0x15; any zxid from 0x17 to 0x1e");
        assert_eq!(
            lost(&["snapshot.10", "snapshot.22"]),
            "any zxid from 0xa to 0x1e"
        );
    }
}
