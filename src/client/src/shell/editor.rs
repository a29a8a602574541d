//! Reads commands from a terminal, with line editing, persistent history, and completion of
//! commands, options and paths. Corresponds to Java's `JLineZNodeCompleter`.

use std::borrow::Cow;
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;

use base::locks::Mutex;
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::{CmdKind, Highlighter};
use rustyline::history::FileHistory;
use rustyline::{ColorMode, CompletionType, Config, Context, Editor, Helper, Hinter, Validator};

use super::commands::Command;
use super::printer::painted;
use super::{Shell, all_commands, pager};
use crate::{Client, ClientState, Watch, path};

const HISTORY_LINES: usize = 1000;
/// Maximum number of path completions offered.
const CHILDREN_MAX: usize = 1000;
/// Above this many completions, the user is asked before they are listed.
const COMPLETION_PROMPT_LIMIT: usize = 100;
/// Maximum characters of a name shown in the completion list. `rustyline` stores widths in 16 bits.
const OFFERED_CHARS_MAX: usize = 1000;
const UP: char = 'A';
const RIGHT: char = 'C';
const GREEN: &str = "32";
const YELLOW: &str = "33";

pub(super) fn is_wanted() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
}

/// Reads and executes commands until the user quits. Fails if the terminal cannot be used.
pub(super) fn run(shell: &mut Shell) -> rustyline::Result<()> {
    let config = Config::builder()
        .auto_add_history(false)
        // Without colours, as under `NO_COLOR`, `rustyline` would not call the highlighter, which
        // tracks the line. `painted` decides whether there are colours.
        .color_mode(ColorMode::Forced)
        .completion_type(CompletionType::List)
        .completion_prompt_limit(COMPLETION_PROMPT_LIMIT)
        .max_history_size(HISTORY_LINES)?;
    let mut editor = Editor::<Completions, FileHistory>::with_config(config.build())?;

    let client = Arc::new(Mutex::new(None));
    let edited: Arc<Mutex<Option<EditLine>>> = Arc::default();
    editor.set_helper(Some(Completions {
        client: client.clone(),
        edited: edited.clone(),
    }));

    let file = history_file();
    if let Some(file) = &file {
        // The file does not exist the first time.
        let _ = editor.load_history(file);
    }

    let behind = edited.clone();
    shell.printer.print_events_above(Box::new(move |text| {
        let text = match &*behind.lock() {
            Some(edited) => edited.render_above(&text, pager::size().columns),
            None => format!("{text}\n"),
        };
        let mut out = std::io::stdout().lock();
        // If the terminal is gone, the next read will notice.
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }));

    while !shell.is_done {
        client.lock().clone_from(&shell.client);
        let prompt = shell.prompt();
        *edited.lock() = Some(EditLine {
            prompt: prompt.clone(),
            line: String::new(),
            position: 0,
        });
        let line = editor.readline(&prompt);
        *edited.lock() = None;

        match line {
            Ok(line) => {
                // Credentials do not go into the history.
                if !line.trim_start().starts_with("addauth") {
                    // If this fails, only a history entry is missing.
                    let _ = editor.add_history_entry(line.as_str());
                }

                // Drops the completer's reference to the client, which would keep the command from
                // closing the session.
                *client.lock() = None;
                shell.execute_line(line.trim_end());
            }
            Err(ReadlineError::Interrupted) => {}
            Err(_) => break,
        }
    }

    if let Some(file) = &file {
        // Commands may contain data. `rustyline` lets only this user read the file.
        let _ = editor.save_history(file);
    }
    Ok(())
}

/// The line that is being edited, as last reported by the editor.
struct EditLine {
    prompt: String,
    line: String,
    /// The position of the cursor, in bytes.
    position: usize,
}

impl EditLine {
    /// Returns the output that prints `text` above the line and then redraws the line. `rustyline`
    /// can do this itself, but then loses keys that arrive together.
    fn render_above(&self, text: &str, columns: usize) -> String {
        let cells = |text: &str| text.chars().count();
        let EditLine { prompt, line, .. } = self;
        let cursor = cells(prompt) + cells(&line[..self.position]);
        let end = cells(prompt) + cells(line);

        let moved = |direction: char, cells: usize| match cells {
            0 => String::new(),
            cells => format!("\x1b[{cells}{direction}"),
        };
        let to_begin = moved(UP, cursor / columns);
        // After a full row, the terminal wraps only when the next character is written.
        let wrap = if end.is_multiple_of(columns) {
            "\n"
        } else {
            ""
        };
        let to_cursor = moved(UP, end / columns - cursor / columns);
        let right = moved(RIGHT, cursor % columns);

        let prompt = coloured_prompt(prompt);
        format!("{to_begin}\r\x1b[J{text}\n{prompt}{line}{wrap}{to_cursor}\r{right}")
    }
}

/// Colours the prompt: green if there is a session, and otherwise yellow.
fn coloured_prompt(prompt: &str) -> String {
    let colour = if prompt.contains("(CONNECTED") {
        GREEN
    } else {
        YELLOW
    };
    painted(colour, prompt)
}

fn history_file() -> Option<PathBuf> {
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty())?;
    Some(PathBuf::from(home).join(".ferrokeeper_history"))
}

#[derive(Helper, Hinter, Validator)]
struct Completions {
    client: Arc<Mutex<Option<Arc<Client>>>>,
    edited: Arc<Mutex<Option<EditLine>>>,
}

impl Highlighter for Completions {
    fn highlight_prompt<'b, 's: 'b, 'p: 'b>(&'s self, prompt: &'p str, _: bool) -> Cow<'b, str> {
        Cow::Owned(coloured_prompt(prompt))
    }

    /// Records the line and the cursor, so that an event can redraw them. `rustyline` calls this
    /// whenever the line changes or the cursor moves.
    fn highlight_char(&self, line: &str, position: usize, _: CmdKind) -> bool {
        if let Some(edited) = &mut *self.edited.lock() {
            line.clone_into(&mut edited.line);
            edited.position = position;
        }
        // Always redraws the whole line, so that an event cannot be printed between the line and a
        // newly typed character.
        true
    }
}

impl Completer for Completions {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let before = &line[..position];
        let start = before.trim_end_matches(|c: char| !c.is_whitespace()).len();
        let word = &before[start..];
        let first = before[..start].split_whitespace().next();

        let found = match first {
            None | Some("help") => commands(word),
            Some(command) if word.starts_with('-') => options(command, word),
            Some(_) if word.starts_with('/') => self.paths(word).unwrap_or_default(),
            Some(_) => Vec::new(),
        };
        Ok((start, found))
    }
}

fn commands(word: &str) -> Vec<Pair> {
    let names = all_commands().into_iter().map(|(name, _)| name.to_owned());
    whole(word, names)
}

fn options(command: &str, word: &str) -> Vec<Pair> {
    let names = Command::find(command)
        .into_iter()
        .flat_map(Command::options);
    whole(word, names.map(|name| format!("-{name}")))
}

/// Completions that end with a space, because another word follows.
fn whole(begun: &str, words: impl Iterator<Item = String>) -> Vec<Pair> {
    let fitting = words.filter(|word| word.starts_with(begun));
    let pair = |word: String| Pair {
        replacement: format!("{word} "),
        display: word,
    };
    fitting.map(pair).collect()
}

impl Completions {
    /// Completes a path with the names of the parent's children. `None` without a connection.
    fn paths(&self, word: &str) -> Option<Vec<Pair>> {
        // A key press must not wait for a server.
        let is_connected = |state| {
            matches!(
                state,
                ClientState::Connected | ClientState::ConnectedReadOnly
            )
        };
        let client = self.client.lock().clone();
        let client = client.filter(|client| is_connected(client.state()))?;

        let (parent, begun) = path::split(word);
        let (mut children, _) = client.get_children(parent, Watch::None).ok()?;
        // Names with control characters could change the terminal's state.
        let is_text = |name: &String| !name.contains(char::is_control);
        children.retain(|name| name.starts_with(begun) && is_text(name));
        children.sort_unstable();

        let pair = |name: String| Pair {
            replacement: path::child(parent, &name),
            display: offered(&name),
        };
        Some(cap_completions(children).into_iter().map(pair).collect())
    }
}

fn offered(name: &str) -> String {
    name.chars().take(OFFERED_CHARS_MAX).collect()
}

/// Caps the completions but keeps the last one. The common prefix of the first and the last is then
/// still that of the whole sorted list, and that prefix is what gets completed.
fn cap_completions(mut sorted: Vec<String>) -> Vec<String> {
    if sorted.len() > CHILDREN_MAX {
        sorted.drain(CHILDREN_MAX - 1..sorted.len() - 1);
    }
    sorted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_is_drawn_again_where_it_was() {
        let edited = |line: &str, position| EditLine {
            prompt: "> ".to_owned(),
            line: line.to_owned(),
            position,
        };
        let short = edited("ls /", 2).render_above("event", 10);
        assert!(short.starts_with("\r\x1b[Jevent\n"), "{short:?}");
        assert!(short.ends_with("ls /\r\x1b[4C"), "{short:?}");
        // Two rows of ten characters and one of two. The cursor is at the end of the second row.
        let long = edited("0123456789abcdefghij", 17).render_above("event", 10);
        assert!(long.starts_with("\x1b[1A\r\x1b[Jevent\n"), "{long:?}");
        assert!(long.ends_with("hij\x1b[1A\r\x1b[9C"), "{long:?}");
        let full = edited("01234567", 8).render_above("event", 10);
        assert!(full.ends_with("67\n\r"), "{full:?}");
    }

    #[test]
    fn capping_completions_keeps_common_prefix() {
        let all: Vec<String> = (0..5000).map(|n| format!("n{n:04}")).collect();
        let some = cap_completions(all);
        assert_eq!(some.len(), CHILDREN_MAX);
        assert_eq!(
            (some[0].as_str(), some[CHILDREN_MAX - 1].as_str()),
            ("n0000", "n4999")
        );
        assert_eq!(cap_completions(some.clone()), some);
    }

    #[test]
    fn completion_splits_on_unicode_whitespace() {
        let completions = Completions {
            client: Arc::default(),
            edited: Arc::default(),
        };
        let line = "help\u{a0}who";
        let history = FileHistory::new();
        let found = completions.complete(line, line.len(), &Context::new(&history));
        let (start, found) = found.expect("it has no error");
        assert_eq!((&line[start..], &*found[0].display), ("who", "whoami"));
    }

    #[test]
    fn long_name_is_truncated_in_completions() {
        assert_eq!(offered("ä"), "ä");
        assert_eq!(offered(&"ä".repeat(65_534)), "ä".repeat(OFFERED_CHARS_MAX));
    }
}
