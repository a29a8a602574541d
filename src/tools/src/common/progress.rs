//! Reports the progress of a tool on stderr, from one second after the tool began: as bars on a
//! terminal, and otherwise as an occasional line that starts with `PREFIX`.
//!
//! A thread of its own reports, so a phase that blocks or cannot count is visible too. Until
//! [`enable`] is called nothing is reported and no clock is read: the simulator and the tests call
//! the tools as a library.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use base::locks::Mutex;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::common::text::escaped;

/// The start of each progress line, by which scripts tell progress from warnings and errors.
const PREFIX: &str = "progress: ";
const SILENT: Duration = Duration::from_secs(1);
const BAR_INTERVAL: Duration = Duration::from_millis(200);
const LINE_INTERVAL: Duration = Duration::from_secs(10);

const WAITING: &str = "{spinner} {msg} ({elapsed})";
const COUNTING: &str = "{spinner} {msg}: {human_pos} ({elapsed})";
const ITEMS: &str = "{msg} {wide_bar} {human_pos}/{human_len}, {eta} left";
const BYTES: &str = "{msg} {wide_bar} {bytes}/{total_bytes}, {eta} left";

static SCREEN: Mutex<Option<Screen>> = Mutex::new(None);

struct Screen {
    bars: MultiProgress,
    /// The innermost phase is last.
    phases: Vec<ProgressBar>,
}

/// One phase of a tool's work, which ends when this is dropped. Drop it before printing or
/// prompting.
pub struct Progress(Option<ProgressBar>);

/// Starts the thread that reports. Call once, when the tool begins.
pub fn enable() {
    *SCREEN.lock() = Some(Screen {
        bars: MultiProgress::with_draw_target(ProgressDrawTarget::hidden()),
        phases: Vec::new(),
    });

    let thread = std::thread::Builder::new().name("progress".to_owned());
    // The tool works without progress reports.
    let _ = thread.spawn(report);
}

/// Escapes a warning or a note, and prints it to stderr, above the bars.
pub(crate) fn note(line: impl ToString) {
    let print = || print(&line.to_string());
    match &*SCREEN.lock() {
        Some(screen) => screen.bars.suspend(print),
        None => print(),
    }
}

impl Progress {
    /// Begins a phase that counts items. `total` is zero if unknown.
    pub fn new(label: impl AsRef<str>, total: u64) -> Progress {
        Progress::begin(label.as_ref(), ITEMS, total)
    }

    pub fn bytes(label: impl AsRef<str>, total: u64) -> Progress {
        Progress::begin(label.as_ref(), BYTES, total)
    }

    /// Begins a phase that also writes to stdout. On a terminal that output shows the progress, and
    /// a bar would garble it.
    pub(crate) fn beside_output(label: impl AsRef<str>, total: u64) -> Progress {
        if io::stdout().is_terminal() {
            Progress(None)
        } else {
            Progress::new(label, total)
        }
    }

    fn begin(label: &str, template: &str, total: u64) -> Progress {
        Progress(SCREEN.lock().as_mut().map(|screen| {
            let length = (total > 0).then_some(total);
            let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::hidden())
                .with_style(style(length.map_or(WAITING, |_| template)))
                .with_message(escaped(label));
            screen.phases.push(screen.bars.add(bar.clone()));
            bar
        }))
    }

    pub fn at(&self, done: u64) {
        self.0.iter().for_each(|bar| bar.set_position(done));
    }

    pub fn add(&self, done: u64) {
        self.0.iter().for_each(|bar| bar.inc(done));
    }

    /// Replaces the phase's label. A label may quote a server, and so is escaped.
    pub(crate) fn set_label(&self, label: impl AsRef<str>) {
        if let Some(bar) = &self.0 {
            bar.set_message(escaped(label.as_ref()));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let (Some(screen), Some(bar)) = (&mut *SCREEN.lock(), &self.0) {
            bar.finish_and_clear();
            screen.phases.retain(|phase| !phase.is_finished());
        }
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the templates are constants")
}

fn report() {
    let mut pause = SILENT;
    loop {
        std::thread::sleep(pause);
        pause = SCREEN.lock().as_ref().map_or(BAR_INTERVAL, Screen::draw);
    }
}

impl Screen {
    /// Redraws the bars, or prints one line if stderr is not a terminal. Returns the time until the
    /// next report.
    fn draw(&self) -> Duration {
        if self.bars.is_hidden() {
            // Stays hidden unless stderr is a terminal.
            self.bars.set_draw_target(ProgressDrawTarget::stderr());
        }

        if self.bars.is_hidden()
            && let Some(phase) = self.phases.last()
        {
            print(&line(phase));
            return LINE_INTERVAL;
        }

        for phase in &self.phases {
            if phase.length().is_none() && phase.position() > 0 {
                phase.set_style(style(COUNTING));
            }
            phase.tick();
        }
        BAR_INTERVAL
    }
}

fn line(phase: &ProgressBar) -> String {
    let amount = match (phase.position(), phase.length()) {
        (0, None) => String::new(),
        (done, None) => format!(": {done}"),
        (done, Some(total)) => format!(": {} %", done.min(total).saturating_mul(100) / total),
    };
    let seconds = phase.elapsed().as_secs();
    format!("{PREFIX}{}{amount} ({seconds} s)", phase.message())
}

fn print(line: &str) {
    // Keep working even if the terminal is gone.
    let _ = io::stderr().write_all((escaped(line) + "\n").as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_show_what_is_known() {
        for (template, done, total, expected) in [
            (WAITING, 0, None, "progress: a ("),
            (COUNTING, 7, None, "progress: a: 7 ("),
            (ITEMS, 200, Some(100), "progress: a: 100 % ("),
            (BYTES, 10 << 20, Some(40 << 20), "progress: a: 25 % ("),
        ] {
            let phase = ProgressBar::with_draw_target(total, ProgressDrawTarget::hidden())
                .with_style(style(template))
                .with_message("a")
                .with_position(done);
            assert!(line(&phase).starts_with(expected), "{}", line(&phase));
        }
    }
}
