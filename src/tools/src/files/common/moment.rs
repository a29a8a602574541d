//! Finds the zxid that `--time` or `--before` means, in a server's files or in a backup.
//!
//! A transaction has the time of its leader's clock, so timestamps can go backwards. A
//! candidate is a place in the history that has a timestamp up to the wanted time, and is
//! followed by a later one or by the end. Usually there is one. If there are several, the log
//! cannot tell whether one clock was behind or the other was ahead, so the operator must choose.
//! Only if the clocks differ by at most [`SKEW_MAX`] is the first taken, which includes no later
//! timestamp.

use std::fmt;
use std::time::Duration;

use base::ids::Zxid;
use base::time::WallTime;
use proto::txn::TxnHeader;
use storage::java::LogFiles;

use crate::common::error::{Result, bail};
use crate::common::progress::note;

/// The largest clock skew at which the first candidate is taken without asking. The clocks of
/// healthy members differ by less, and an operator hardly knows a time more exactly.
const SKEW_MAX: Duration = Duration::from_secs(2);
const CANDIDATES_SHOWN_MAX: usize = 10;

/// The zxid that precedes the transaction `wanted`, in a log that continues from `after`. Only the
/// log can tell where the previous epoch has ended. The transaction must be there, because a log
/// that ends earlier may lack any number of writes.
pub(crate) fn zxid_before(wanted: Zxid, after: Zxid, mut log: LogFiles) -> Result<Zxid> {
    const ADVICE: &str =
        "Check the zxid with `ferrokeeper history [DIR|FILE]`, or use another member or backup";
    let mut last = after;
    loop {
        match log.next() {
            Ok(Some((zxid, _))) if zxid < wanted => last = zxid,
            Ok(Some((zxid, _))) if zxid == wanted => return Ok(last),
            Ok(_) => bail!("there is no transaction {wanted} in these logs. {ADVICE}"),
            Err(error) => bail!("the logs do not lead to transaction {wanted}: {error}. {ADVICE}"),
        }
    }
}

/// A search for one time. The caller passes on the history in the order of its zxids.
pub(crate) struct MomentSearch {
    wanted: WallTime,
    candidates: Vec<Candidate>,
    /// The present place, unless its timestamp is later than the wanted time.
    current: Option<Candidate>,
    /// The highest timestamp so far, if that is later than the wanted time.
    latest: Option<WallTime>,
    /// The furthest that the timestamps have gone back across the wanted time.
    skew: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Candidate {
    At(Zxid, WallTime),
    /// Before the log, or in a gap.
    NotRetained,
}

impl MomentSearch {
    pub(crate) fn new(wanted: WallTime) -> MomentSearch {
        MomentSearch {
            wanted,
            candidates: Vec::new(),
            current: Some(Candidate::NotRetained),
            latest: None,
            skew: Duration::ZERO,
        }
    }

    pub(crate) fn txn(&mut self, header: &TxnHeader) {
        self.visit(header.zxid, header.time());
    }

    /// Adds a snapshot. One that was written after the wanted time says nothing, because its tree
    /// may be much older.
    pub(crate) fn snapshot(&mut self, zxid: Zxid, written_at: WallTime) {
        if written_at <= self.wanted {
            self.visit(zxid, written_at);
        }
    }

    /// Records that transactions are missing here.
    pub(crate) fn gap(&mut self) {
        self.current = self.current.and(Some(Candidate::NotRetained));
    }

    /// Returns the zxid. If there are several candidates, the error or a warning names them.
    pub(crate) fn finish(mut self) -> Result<Zxid> {
        let zxid = self.choose()?;
        if self.candidates.len() > 1 {
            let warning = format!(
                "warning: {}\nUsing the first. For another, pass --zxid",
                self.ambiguity()
            );
            warning.lines().for_each(note);
        }
        Ok(zxid)
    }

    fn choose(&mut self) -> Result<Zxid> {
        self.candidates.extend(self.current.take());
        match self.candidates[..] {
            [] | [Candidate::NotRetained] => bail!(
                "{} is not in the retained logs, which `ferrokeeper history zoo.cfg` shows. Use another member, or a backup",
                self.wanted
            ),
            [Candidate::At(zxid, _), ..] if self.skew <= SKEW_MAX => Ok(zxid),
            _ => bail!(
                "{}\nChoose one with --zxid. `ferrokeeper history [DIR|FILE] --zxid FIRST..LAST` shows the writes in between",
                self.ambiguity()
            ),
        }
    }

    /// Takes the next point of the history. A point up to the wanted time becomes the current
    /// candidate, and a later point makes the current candidate final. For example, with the wanted
    /// time 10 and the timestamps 8, 9, 12, 7, 15, the candidates are the points at 9 and at 7, and
    /// the skew is 5.
    fn visit(&mut self, zxid: Zxid, time: WallTime) {
        if time > self.wanted {
            self.candidates.extend(self.current.take());
            self.latest = self.latest.max(Some(time));
        } else {
            self.current = Some(Candidate::At(zxid, time));
            self.skew = self.skew.max(self.latest.unwrap_or(time).abs_diff(time));
        }
    }

    fn ambiguity(&self) -> String {
        let mut text = format!(
            "{} is ambiguous, because the clock in the log goes back by {:?}. That time can mean:",
            self.wanted, self.skew
        );

        for candidate in self.candidates.iter().take(CANDIDATES_SHOWN_MAX) {
            text += &format!("\n  {candidate}");
        }
        if let Some(rest @ [.., last]) = self.candidates.get(CANDIDATES_SHOWN_MAX..) {
            text += &format!("\n  and {} more, up to {last}", rest.len());
        }
        text
    }
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Candidate::At(zxid, time) => write!(f, "zxid {zxid} ({time})"),
            Candidate::NotRetained => f.write_str("a transaction that these files lack"),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Searches a log with these timestamps in seconds. An entry's index is its zxid.
    fn search(log: &[i64], wanted: i64) -> Result<Zxid, String> {
        let time = |seconds: i64| WallTime::from_millis(seconds * 1000);
        let mut search = MomentSearch::new(time(wanted));
        for (zxid, seconds) in (0..).zip(log) {
            search.visit(Zxid(zxid), time(*seconds));
        }
        search.choose().map_err(|error| error.to_string())
    }

    #[test]
    fn every_short_log_yields_no_later_write_or_names_all_candidates() {
        const WANTED: i64 = 600;
        const TIMES: [i64; 5] = [0, 599, WANTED, 601, 1200];
        for case in 0..5_usize.pow(5) {
            let drawn = (0..5).map(|digit| TIMES[case / 5_usize.pow(digit) % 5]);
            let log = Vec::from_iter([0].into_iter().chain(drawn));
            let is_early = |at: usize| log.get(at).is_some_and(|time| *time <= WANTED);
            let is_candidate = |at: usize| is_early(at) && !is_early(at + 1);
            let has_wrong_clock = (0..log.len()).any(|at| {
                is_early(at) && log[..at].iter().any(|time| *time > WANTED.max(log[at] + 2))
            });
            let found = search(&log, WANTED);
            assert_eq!(found.is_err(), has_wrong_clock, "{log:?}");
            for at in 0..log.len() {
                let zxid = Zxid(at as i64);
                match &found {
                    Ok(last) => assert_eq!(zxid <= *last, (0..=at).all(is_early), "{log:?}"),
                    Err(text) => assert_eq!(
                        text.contains(&format!("zxid {zxid} ")),
                        is_candidate(at),
                        "{log:?}"
                    ),
                }
            }
        }
    }

    #[test]
    fn zxid_before_needs_the_transaction_and_a_log_without_a_gap() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = storage::java::LogWriter::create(dir.path(), Zxid(6)).unwrap();
        for zxid in [6, 7, 0x3_0000_0001, 0x3_0000_0003].map(Zxid) {
            let header = TxnHeader {
                client_id: base::ids::SessionId(1),
                cxid: 1,
                zxid,
                time: 1,
                op: proto::OpCode::ERROR,
            };
            log.append(&jute::to_vec(&header).unwrap()).unwrap();
        }
        log.finish().unwrap();

        let before = |wanted| {
            let log = LogFiles::of(vec![dir.path().join("version-2/log.6")], Zxid(5), 1024);
            zxid_before(Zxid(wanted), Zxid(5), log).ok()
        };
        assert_eq!(
            [6, 7, 0x3_0000_0001].map(before),
            [5, 6, 7].map(|zxid| Some(Zxid(zxid)))
        );
        assert_eq!([5, 8, 0x2_0000_0001, 0x3_0000_0003].map(before), [None; 4]);
    }

    #[test]
    fn slow_clock_does_not_stand_in_for_a_purged_moment() {
        assert!(
            search(&[700, 100, 800], 600)
                .unwrap_err()
                .contains("these files lack")
        );
    }

    #[test]
    fn long_list_of_candidates_is_shortened() {
        let refused = search(&[0, 1200].repeat(16), 600).unwrap_err();
        assert!(refused.contains("and 6 more, up to zxid 0x1e"), "{refused}");
    }
}
