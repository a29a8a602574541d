//! The log level, which an operator can raise for a limited time. A raised level only adds lines to
//! those of the configured filter, so nobody can hide warnings or audit records this way.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::Registry;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer};

/// The longest time for which the level can be raised. Debug lines are not rate-limited, so a
/// forgotten level would fill the disk.
pub const RAISED_MAX: Duration = Duration::from_hours(24);

/// The most verbose level of the configured filter.
static CONFIGURED: OnceLock<LevelFilter> = OnceLock::new();
/// The raised level and its end. The lock is taken only while `IS_RAISED` is set.
static RAISED: Mutex<Option<(Level, Instant)>> = Mutex::new(None);
/// Publishes [`RAISED`].
static IS_RAISED: AtomicBool = AtomicBool::new(false);

pub struct LevelState {
    pub level: LevelFilter,
    pub configured: LevelFilter,
    /// Set while the level is raised.
    pub until: Option<Instant>,
}

pub fn state() -> LevelState {
    let configured = CONFIGURED.get().copied().unwrap_or(LevelFilter::OFF);
    let raised = raised();
    LevelState {
        level: raised.map_or(configured, |(level, _)| configured.max(level.into())),
        configured,
        until: raised.map(|(_, until)| until),
    }
}

/// Raises the log level until the given time. Replaces an earlier raise.
pub fn raise(level: Level, until: Instant) {
    update(|_| Some((level, until)));
}

pub fn revert() {
    update(|_| None);
}

/// Returns to the configured level if the raised level's time is over. Call about once a second.
pub fn revert_if_due(now: Instant) {
    if let Some((level, until)) = raised()
        && until <= now
    {
        tracing::info!("the time of the log level {level} is over");
        // The level may have been raised again meanwhile.
        update(|raised| raised.filter(|(_, until)| *until > now));
    }
}

fn raised() -> Option<(Level, Instant)> {
    if !IS_RAISED.load(Ordering::Acquire) {
        return None;
    }
    *RAISED.lock()
}

/// Replaces the raised level with the result of `change`, and makes all call sites ask the filter
/// again.
fn update(change: impl FnOnce(Option<(Level, Instant)>) -> Option<(Level, Instant)>) {
    // Concurrent rebuilds could leave the older level in the caches.
    static UPDATING: Mutex<()> = Mutex::new(());
    let _updating = UPDATING.lock();
    let new = change(raised());
    *RAISED.lock() = new;
    IS_RAISED.store(new.is_some(), Ordering::Release);
    tracing::callsite::rebuild_interest_cache();
}

/// Admits the lines that the configured targets or the raised level enable. Call sites cache the
/// verdict until the level changes, so a disabled line costs nothing.
pub(super) struct Filter(Targets);

impl Filter {
    pub(crate) fn new(targets: Targets) -> Filter {
        let most_verbose = Layer::<Registry>::max_level_hint(&targets);
        CONFIGURED.get_or_init(|| most_verbose.unwrap_or(LevelFilter::TRACE));
        Filter(targets)
    }

    fn admits(&self, line: &Metadata<'_>) -> bool {
        self.0.would_enable(line.target(), line.level())
            || raised().is_some_and(|(level, _)| *line.level() <= level)
    }
}

impl<S: Subscriber> Layer<S> for Filter {
    fn register_callsite(&self, line: &'static Metadata<'static>) -> Interest {
        if self.admits(line) {
            Interest::always()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, line: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.admits(line)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(state().level)
    }
}

#[cfg(test)]
mod tests {
    use base::child_process;

    use super::*;
    use crate::logging::{LogFormat, begin};

    #[test]
    fn raised_level_adds_lines_until_its_time_is_over() {
        if child_process::directory().is_none() {
            let mut child = child_process::command("".as_ref());
            let output = child.env_remove("RUST_LOG").output().expect("it starts");
            return assert!(output.status.success(), "{output:?}");
        }
        begin("info", LogFormat::Text);
        let enabled = || {
            [
                tracing::enabled!(Level::INFO),
                tracing::enabled!(Level::DEBUG),
            ]
        };
        let now = Instant::now();
        let second = Duration::from_secs(1);
        assert_eq!(enabled(), [true, false]);
        raise(Level::DEBUG, now + second);
        revert_if_due(now);
        assert_eq!(enabled(), [true, true]);
        revert_if_due(now + second);
        assert_eq!(enabled(), [true, false]);
        raise(Level::ERROR, now + second);
        assert_eq!(enabled(), [true, false]);
    }
}
