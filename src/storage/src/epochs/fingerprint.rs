//! The last line of `currentEpoch`, which ties that file to the timeline in the member record.
//!
//! Operators copy ZooKeeper's files from a healthy member, and leave the member record in place.
//! Epoch numbers cannot show that, because two branches may use the same. The line has only white
//! space, because older releases trim the whole file and parse it as a number.

use base::ids::Epoch;
use proto::additions::timeline::Timeline;

/// The characters for the bits 0 and 1. Tabs are taken by the check digit.
const DIGITS: [u8; 2] = *b" \r";

/// The lower half of an epoch's random tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint(u32);

impl Fingerprint {
    /// `None` if the timeline lacks the epoch.
    pub(super) fn of(timeline: &Timeline, epoch: Epoch) -> Option<Fingerprint> {
        let entry = timeline
            .epochs()
            .iter()
            .find(|entry| entry.epoch == epoch)?;
        Some(Fingerprint(entry.tag.0 as u32))
    }

    /// A line break, and then the bits, beginning with the lowest.
    pub(super) fn encode(self) -> impl Iterator<Item = u8> {
        let bits = (0..u32::BITS).map(move |at| DIGITS[(self.0 >> at) as usize & 1]);
        std::iter::once(b'\n').chain(bits)
    }

    /// `None` if the file has no such line, as when Java or an older release has written it.
    pub(super) fn decode(file: &[u8]) -> Option<Fingerprint> {
        let line = file.split(|byte| *byte == b'\n').nth(2)?;
        let line = Some(line).filter(|line| line.len() == u32::BITS as usize)?;

        let bits = line.iter().rev().try_fold(0, |bits, byte| {
            let bit = DIGITS.iter().position(|digit| digit == byte)?;
            Some(bits << 1 | bit as u32)
        });
        bits.map(Fingerprint)
    }
}
