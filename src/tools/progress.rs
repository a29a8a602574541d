//! Reports the progress of a tool on stderr, from one second after the tool began: as a bar on a terminal, and
//! otherwise as an occasional line that starts with [`PREFIX`].
//!
//! A thread of its own reports the innermost phase, so a phase that blocks or cannot count is visible too. Nothing is
//! reported, and no thread runs, until [`enable`] is called: the simulator and the tests call the tools as a library.

use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::locks::Mutex;

use crate::text;

/// Lets scripts tell progress from warnings and errors.
const PREFIX: &str = "progress: ";
const SILENT: Duration = Duration::from_secs(1);
const BAR_INTERVAL: Duration = Duration::from_millis(200);
const LINE_INTERVAL: Duration = Duration::from_secs(10);
const BAR_WIDTH: usize = 20;
/// Returns to the start of the line, and erases the line.
const ERASE: &str = "\r\x1b[K";
/// A terminal cuts off what is printed between these two. A wrapped line could not be erased.
const WRAP_OFF: &str = "\x1b[?7l";
const WRAP_ON: &str = "\x1b[?7h";

static SCREEN: Mutex<Screen> = Mutex::new(Screen {
    phases: Vec::new(),
    has_bar: false,
});

struct Screen {
    /// The innermost phase is last.
    phases: Vec<Phase>,
    has_bar: bool,
}

struct Phase {
    label: String,
    unit: Unit,
    /// Zero if unknown.
    total: u64,
    done: Arc<AtomicU64>,
}

#[derive(Clone, Copy)]
enum Unit {
    Items,
    Bytes,
}

/// One phase of a tool's work, which ends when this is dropped. Drop it before printing or prompting.
pub(crate) struct Progress(Arc<AtomicU64>);

/// Starts the thread that reports. Call once, when the tool begins.
pub(crate) fn enable() {
    let thread = std::thread::Builder::new().name("progress".to_owned());
    // The tool works without progress reports.
    let _ = thread.spawn(report);
}

/// Escapes a warning or a note, and prints it to stderr, in place of the bar if there is one.
pub(crate) fn note(line: impl ToString) {
    let mut screen = SCREEN.lock();
    screen.erase_bar();
    print(&(text::escaped(&line.to_string()) + "\n"));
}

impl Screen {
    fn erase_bar(&mut self) {
        if std::mem::take(&mut self.has_bar) {
            print(ERASE);
        }
    }
}

impl Progress {
    /// `total` is zero if unknown.
    pub(crate) fn new(label: impl Into<String>, total: u64) -> Progress {
        Progress::begin(label.into(), Unit::Items, total)
    }

    pub(crate) fn bytes(label: impl Into<String>, total: u64) -> Progress {
        Progress::begin(label.into(), Unit::Bytes, total)
    }

    /// For a phase that also writes to stdout. On a terminal that output shows the progress, and a bar would garble it.
    pub(crate) fn beside_output(label: impl Into<String>, total: u64) -> Progress {
        if io::stdout().is_terminal() {
            Progress(Arc::default())
        } else {
            Progress::new(label, total)
        }
    }

    fn begin(label: String, unit: Unit, total: u64) -> Progress {
        let done = Arc::<AtomicU64>::default();
        SCREEN.lock().phases.push(Phase {
            label,
            unit,
            total,
            done: done.clone(),
        });
        Progress(done)
    }

    pub(crate) fn at(&self, done: u64) {
        self.0.store(done, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, done: u64) {
        self.0.fetch_add(done, Ordering::Relaxed);
    }

    pub(crate) fn set_label(&self, label: impl Into<String>) {
        let mut screen = SCREEN.lock();
        if let Some(phase) = screen.phases.iter_mut().find(|phase| self.is(phase)) {
            phase.label = label.into();
        }
    }

    fn is(&self, phase: &Phase) -> bool {
        Arc::ptr_eq(&self.0, &phase.done)
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        let mut screen = SCREEN.lock();
        screen.phases.retain(|phase| !self.is(phase));
        screen.erase_bar();
    }
}

fn report() {
    let (began, is_terminal) = (Instant::now(), io::stderr().is_terminal());
    let mut pause = SILENT;
    loop {
        std::thread::sleep(pause);
        pause = BAR_INTERVAL;
        let mut screen = SCREEN.lock();
        let Some(phase) = screen.phases.last() else {
            continue;
        };
        let text = phase.describe(began.elapsed(), is_terminal);
        if is_terminal {
            print(&format!("{ERASE}{WRAP_OFF}{text}{WRAP_ON}"));
            screen.has_bar = true;
        } else {
            print(&format!("{PREFIX}{text}\n"));
            pause = LINE_INTERVAL;
        }
    }
}

fn print(text: &str) {
    // Keep working even if the terminal is gone.
    let _ = io::stderr().write_all(text.as_bytes());
}

impl Phase {
    fn describe(&self, took: Duration, has_bar: bool) -> String {
        let done = self.done.load(Ordering::Relaxed);
        let shown = |amount: u64| match self.unit {
            Unit::Items => amount.to_string(),
            Unit::Bytes => text::bytes(amount),
        };
        let amount = match self.total {
            0 if done == 0 => String::new(),
            0 => format!(": {}", shown(done)),
            total => {
                let part = |of: usize| (done.min(total) as f64 * of as f64 / total as f64) as usize;
                let bar = format!("[{:.<BAR_WIDTH$}] ", "#".repeat(part(BAR_WIDTH)));
                let bar = if has_bar { &bar } else { "" };
                format!(": {bar}{} % of {}", part(100), shown(total))
            }
        };
        // A label may quote a server.
        let label = text::escaped(&self.label);
        format!("{label}{amount} ({} s)", took.as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phases_show_what_is_known() {
        for (unit, done, total, has_bar, text) in [
            (Unit::Items, 0, 0, true, ""),
            (Unit::Items, 7, 0, true, ": 7"),
            (Unit::Bytes, 70 << 20, 0, true, ": 70 MiB"),
            (
                Unit::Items,
                50,
                100,
                true,
                ": [##########..........] 50 % of 100",
            ),
            (
                Unit::Items,
                200,
                100,
                true,
                ": [####################] 100 % of 100",
            ),
            (Unit::Bytes, 10 << 20, 40 << 20, false, ": 25 % of 40 MiB"),
        ] {
            let phase = Phase {
                label: "a\nb".to_owned(),
                unit,
                total,
                done: Arc::new(done.into()),
            };
            let described = phase.describe(Duration::from_millis(2500), has_bar);
            assert_eq!(described, format!("a\\nb{text} (2 s)"));
        }
    }
}
