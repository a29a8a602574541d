//! The **timeline** of a member: the recent epochs of its history, each with a random tag that the
//! epoch's leader drew.
//!
//! Records only; `zab::timeline` decides what they mean. The text is `epoch:tag` pairs with commas
//! between them, oldest first. Java has no counterpart.

use std::fmt;

use base::ids::Epoch;

/// A random number that tells an epoch from other epochs with the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EpochTag(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TaggedEpoch {
    pub epoch: Epoch,
    pub tag: EpochTag,
}

/// At most [`Timeline::EPOCHS_MAX`] epochs, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Timeline(Vec<TaggedEpoch>);

impl Timeline {
    /// The most epochs that a timeline has. Keeps the member record below 2 KiB, and so within one
    /// block of a disk.
    pub const EPOCHS_MAX: usize = 64;

    /// A timeline with the newest of these epochs. `None` unless they ascend.
    pub fn new(mut epochs: Vec<TaggedEpoch>) -> Option<Timeline> {
        let ascends = epochs.is_sorted_by(|one, next| one.epoch < next.epoch);
        epochs.drain(..epochs.len().saturating_sub(Self::EPOCHS_MAX));
        ascends.then_some(Timeline(epochs))
    }

    pub fn epochs(&self) -> &[TaggedEpoch] {
        &self.0
    }

    /// `None` if the text is malformed.
    pub(super) fn decode(text: &str) -> Option<Timeline> {
        let epochs = text.split(',').map(TaggedEpoch::decode);
        Timeline::new(epochs.collect::<Option<_>>()?)
    }
}

impl TaggedEpoch {
    fn decode(text: &str) -> Option<TaggedEpoch> {
        let (epoch, tag) = text.split_once(':')?;
        Some(TaggedEpoch {
            epoch: Epoch(epoch.parse().ok()?),
            tag: EpochTag(u64::from_str_radix(tag, 16).ok()?),
        })
    }
}

impl fmt::Display for TaggedEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:x}", self.epoch, self.tag.0)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn long_list_keeps_its_newest_epochs() {
        let pairs = Vec::from_iter((1..=100).map(|epoch| format!("{epoch}:ab")));
        let timeline = Timeline::decode(&pairs.join(",")).unwrap();
        let epochs = Vec::from_iter(timeline.epochs().iter().map(|entry| entry.epoch.0));
        assert_eq!(epochs, Vec::from_iter(37..=100));
    }

    #[test]
    fn malformed_or_unordered_list_is_rejected() {
        for text in ["", "1", "1:x", "1:a,", "2:a,1:b", "1:a,1:b"] {
            assert_eq!(Timeline::decode(text), None, "{text}");
        }
    }
}
