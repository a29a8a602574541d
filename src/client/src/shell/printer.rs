//! The shell's output: results and events on stdout, errors on stderr, as text or as JSON. Events
//! are printed by a separate thread, because the session thread must keep pinging even when nobody
//! reads the output.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use base::locks::{Condvar, Mutex, Rank};
use proto::EventType;
use serde_json::Value;

use super::pager;
use super::print::{escaped, event_json, java_name};
use crate::WatchedEvent;

/// The exit code of a process killed by SIGPIPE.
const PIPE_CLOSED: i32 = 141;

/// Maximum number of queued events. At this limit the session thread prints them itself, and may
/// block.
const EVENTS_WAITING_MAX: usize = 100_000;

const RED: &str = "31";
const CYAN: &str = "36";

/// A callback that prints text above the line being edited.
pub(crate) type Above = Box<dyn FnMut(String) + Send>;

#[derive(Default)]
pub(crate) struct Printer {
    pub is_json: bool,
    /// Prints only results.
    pub is_quiet: bool,
    pub shows_events: AtomicBool,
    /// The callback for events, once a line editor runs. Locked while events are printed, to keep
    /// them in order.
    above: Mutex<Option<Above>>,
    events: Mutex<Vec<String>>,
    event_came: Condvar,
}

impl Printer {
    pub(crate) fn new(is_json: bool, is_quiet: bool) -> Printer {
        Printer {
            is_json,
            is_quiet,
            shows_events: AtomicBool::new(true),
            above: Rank::AboveLeaves.mutex(None),
            ..Printer::default()
        }
    }

    /// From now on events are printed above the line that is being edited.
    pub(crate) fn print_events_above(&self, above: Above) {
        *self.above.lock() = Some(above);
    }

    /// Prints a line of a result. Does nothing if results are JSON.
    pub(crate) fn line(&self, text: impl AsRef<str>) {
        self.print_events();
        if !self.is_json {
            out(text.as_ref());
        }
    }

    /// Prints a list of names, in columns if the list is wider than the terminal.
    pub(crate) fn names(&self, names: &[String]) {
        let list = format!("[{}]", names.join(", "));
        if self.is_json || !io::stdout().is_terminal() {
            return self.line(list);
        }
        let size = pager::size();
        if list.chars().count() <= size.columns {
            return self.line(list);
        }

        let names: Vec<String> = names.iter().map(|name| escaped(name)).collect();
        let text = pager::columns(&names, size.columns);

        self.print_events();
        let written = if text.lines().count() < size.rows {
            io::stdout().write_all(text.as_bytes())
        } else {
            pager::show(&text)
        };
        if written.is_err() {
            std::process::exit(PIPE_CLOSED);
        }
    }

    /// Prints a message that zkCli.sh prints on stderr. Does nothing if results are JSON.
    pub(crate) fn stderr_line(&self, text: impl AsRef<str>) {
        self.print_events();
        if !self.is_json {
            let mut stderr = io::stderr();
            let text = for_terminal(text.as_ref(), stderr.is_terminal());
            let _ = writeln!(stderr, "{text}");
        }
    }

    /// Whether a person reads the messages, rather than a script that expects zkCli.sh's.
    pub(crate) fn is_for_human(&self) -> bool {
        !self.is_json && io::stderr().is_terminal()
    }

    pub(crate) fn json(&self, value: &Value) {
        if self.is_json && *value != Value::Null {
            out(&value.to_string());
        }
    }

    /// Prints a greeting or another message that is not a result.
    pub(crate) fn remark(&self, text: &str) {
        self.print_events();
        if !self.is_json && !self.is_quiet {
            out(text);
        }
    }

    pub(crate) fn event(&self, event: &WatchedEvent) {
        let of_session = event.kind == EventType::NONE;
        let is_hidden = !self.shows_events.load(Ordering::Relaxed) || (of_session && self.is_quiet);
        if is_hidden {
            return;
        }

        let text = match (self.is_json, of_session) {
            (true, true) => return,
            (true, false) => event_json(event).to_string(),
            (false, _) => format!("\nWATCHER::\n\n{}", event_text(event)),
        };

        let mut events = self.events.lock();
        events.push(text);
        let is_full = events.len() >= EVENTS_WAITING_MAX;
        drop(events);
        self.event_came.notify_one();
        if is_full {
            self.print_events();
        }
    }

    /// Prints the queued events. Called before each result, so that results never overtake events.
    pub(crate) fn print_events(&self) {
        let mut above = self.above.lock();
        let events = std::mem::take(&mut *self.events.lock());
        for text in events {
            match &mut *above {
                Some(above) => above(painted(CYAN, &escape_controls(&text))),
                None => out(&text),
            }
        }
    }

    /// Prints the events as they arrive. Does not return.
    pub(crate) fn run_event_loop(&self) {
        loop {
            let mut events = self.events.lock();
            self.event_came
                .wait_while(&mut events, |all| all.is_empty());
            drop(events);
            self.print_events();
        }
    }
}

pub(crate) fn complain(text: &str) {
    let mut stderr = io::stderr();
    let _ = if stderr.is_terminal() {
        writeln!(stderr, "{}", painted(RED, &escape_controls(text)))
    } else {
        writeln!(stderr, "{text}")
    };
}

/// Whether the user wants colours: <https://no-color.org>
fn has_colours() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    !is_set("NO_COLOR") && std::env::var_os("TERM").is_some_and(|term| term != "dumb")
}

pub(crate) fn painted(colour: &str, text: &str) -> String {
    if has_colours() {
        format!("\x1b[{colour}m{text}\x1b[0m")
    } else {
        text.to_owned()
    }
}

fn out(text: &str) {
    let mut stdout = io::stdout().lock();
    let text = for_terminal(text, stdout.is_terminal());
    let written = writeln!(stdout, "{text}").and_then(|()| stdout.flush());
    if written.is_err() {
        // The reader has closed the pipe.
        std::process::exit(PIPE_CLOSED);
    }
}

/// Escapes control characters in output to a terminal, because other clients may have written them.
/// Output to a pipe is left unchanged.
fn for_terminal(text: &str, is_terminal: bool) -> Cow<'_, str> {
    if is_terminal {
        escape_controls(text)
    } else {
        Cow::Borrowed(text)
    }
}

/// Escapes control characters line by line. Text with only line breaks and tabs stays unchanged.
fn escape_controls(text: &str) -> Cow<'_, str> {
    let needs_escape = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let shown = |line: &str| escaped(line.trim_suffix('\r'));
    let lines: Vec<String> = text.split('\n').map(shown).collect();
    Cow::Owned(lines.join("\n"))
}

fn event_text(event: &WatchedEvent) -> String {
    format!(
        "WatchedEvent state:{} type:{} path:{} zxid: {}",
        java_name(event.state.name()),
        java_name(event.kind.name()),
        event.path.as_deref().unwrap_or("null"),
        event.zxid.0
    )
}

#[cfg(test)]
mod tests {
    use base::ids::Zxid;

    use super::*;

    #[test]
    fn control_characters_are_escaped_for_terminals() {
        let data = "a\tb\r\nc\rd\u{1b}[2J";
        assert_eq!(for_terminal(data, true), "a\tb\nc\\rd\\u{1b}[2J");
        assert_eq!(for_terminal(data, false), data);
    }

    #[test]
    fn events_are_queued_and_printed_before_next_result() {
        let printer = Printer::new(true, false);
        let (print, printed) = std::sync::mpsc::channel();
        printer.print_events_above(Box::new(move |text| drop(print.send(text))));
        printer.event(&WatchedEvent {
            state: proto::KeeperState::SYNC_CONNECTED,
            kind: EventType::NODE_CREATED,
            path: Some("/a".to_owned()),
            zxid: Zxid(1),
        });
        assert_eq!(printed.try_iter().count(), 0);
        printer.line("a later result");
        assert_eq!(printed.try_iter().count(), 1);
    }
}
