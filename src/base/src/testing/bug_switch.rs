//! Selects the bug that is injected on a thread.

use std::cell::Cell;

use crate::injected_bug::InjectedBug;

thread_local! {
    static ENABLED: Cell<Option<InjectedBug>> = const { Cell::new(None) };
}

/// Injects this bug, or none, into the servers on this thread.
pub fn inject(bug: Option<InjectedBug>) {
    ENABLED.set(bug);
}

/// The bug that is injected on this thread.
pub fn injected() -> Option<InjectedBug> {
    ENABLED.get()
}

pub fn is_enabled(bug: InjectedBug) -> bool {
    ENABLED.get() == Some(bug)
}

impl InjectedBug {
    /// Whether only tests with reconfigurations detect this bug.
    pub fn needs_reconfig(self) -> bool {
        use InjectedBug::{
            MembersByNewQuorum, MembersByOldQuorum, MembersForgotten, OverlapByNewQuorum,
        };
        matches!(
            self,
            MembersByOldQuorum | MembersByNewQuorum | MembersForgotten | OverlapByNewQuorum
        )
    }

    /// Looks up a bug by name, among those that the simulators detect.
    pub fn named(name: &str) -> Option<InjectedBug> {
        let mut all = InjectedBug::OF_PROTOCOL
            .iter()
            .chain(InjectedBug::OF_SERVERS);
        all.find(|bug| format!("{bug:?}") == name).copied()
    }
}
