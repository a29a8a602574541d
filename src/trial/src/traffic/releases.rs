//! The ways in which the members' releases of ZooKeeper respond differently from the newest
//! release.

use tools::online::ensemble::java_members;

/// Each field is set if it holds for any member. An unknown release excuses nothing.
#[derive(Default)]
pub(crate) struct Releases {
    /// `exists` does not check the ACL.
    pub(super) allows_any_exists: bool,
    /// There is no `/zookeeper/config`.
    pub(super) lacks_config: bool,
    /// A connection has only one mode of watch on a path (ZOOKEEPER-4466).
    pub(super) replaces_watches: bool,
}

impl Releases {
    pub(crate) fn of<'a>(versions: impl IntoIterator<Item = &'a str>) -> Releases {
        let mut all = Releases::default();
        for numbers in versions.into_iter().map(java_members::numbers) {
            all.allows_any_exists |=
                matches!(numbers[..], [3, 0..=7, _] | [3, 8, 0..=3] | [3, 9, 0..=1]);
            all.lacks_config |= matches!(numbers[..], [3, 4, _]);
            all.replaces_watches |= matches!(numbers[..], [3, 6..=8, _]);
        }
        all
    }
}
