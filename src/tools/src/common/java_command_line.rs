//! Splits a JVM's command line into flags, main class and arguments. Corresponds to the JDK's
//! launcher.

use std::collections::VecDeque;

use config::split_flags;

/// Options whose value is the next word.
const WITH_VALUE: [&str; 13] = [
    "-cp",
    "-classpath",
    "--class-path",
    "-p",
    "--module-path",
    "--upgrade-module-path",
    "--add-modules",
    "--limit-modules",
    "--add-exports",
    "--add-opens",
    "--add-reads",
    "--patch-module",
    "--enable-native-access",
];
/// Options that take the place of a main class.
const ACTIONS: [&str; 6] = [
    "-jar",
    "-m",
    "--module",
    "--dry-run",
    "-version",
    "--version",
];

#[derive(Debug, Default)]
pub struct CommandLine {
    /// From all sources. Later flags win.
    pub flags: Vec<String>,
    /// The main class, or one of `ACTIONS`. Empty if there is neither.
    pub main: String,
    pub arguments: Vec<String>,
}

impl CommandLine {
    /// Parses the words after `java`, and expands `@files` and the JVM's option variables.
    /// `variable` looks up a variable in the environment of the JVM.
    pub fn parse(
        words: impl Iterator<Item = String>,
        variable: impl Fn(&str) -> String,
    ) -> Result<CommandLine, String> {
        let flags_in = |name| split_flags(name, &variable(name));
        let mut line = CommandLine::default();
        let mut given = flags_in("JDK_JAVA_OPTIONS").into_iter().chain(words);
        // Words in which `@` is not special.
        let mut expanded = VecDeque::from(flags_in("JAVA_TOOL_OPTIONS"));
        let mut is_value = false;

        while line.main.is_empty() {
            let Some(word) = expanded.pop_front() else {
                let Some(word) = given.next() else { break };
                match word.strip_prefix('@') {
                    Some(escaped) if escaped.starts_with('@') => {
                        expanded.push_back(escaped.to_owned())
                    }
                    Some(file) => expanded.extend(split_argument_file(&read(file)?)),
                    None => expanded.push_back(word),
                }
                continue;
            };

            if is_value || WITH_VALUE.contains(&word.as_str()) {
                is_value = !is_value;
            } else if let Some(file) = word.strip_prefix("-XX:VMOptionsFile=") {
                // The file has the syntax of that variable.
                line.flags
                    .extend(split_flags("JAVA_TOOL_OPTIONS", &read(file)?));
            } else if word.starts_with('-') && !ACTIONS.contains(&word.as_str()) {
                line.flags.push(word);
            } else {
                line.main = word;
            }
        }

        line.flags.extend(flags_in("_JAVA_OPTIONS"));
        line.arguments = expanded.into_iter().chain(given).collect();
        Ok(line)
    }

    /// The `key=value` of every `-D`.
    pub fn definitions(&self) -> Vec<String> {
        let definitions = self.flags.iter().filter_map(|flag| flag.strip_prefix("-D"));
        definitions.map(str::to_owned).collect()
    }
}

fn read(file: &str) -> Result<String, String> {
    let bytes =
        std::fs::read(file).map_err(|e| format!("cannot read the options in {file}: {e}"))?;
    Ok(String::from_utf8_lossy_owned(bytes))
}

/// Splits the text of an `@file` into words. `#` begins a comment. A quote ends with its line, and
/// only within quotes is the backslash special.
fn split_argument_file(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut rest = text.chars().chain(['\n']).peekable();

    while let Some(next) = rest.next() {
        match (quote, next) {
            (_, '\n' | '\r') | (None, ' ' | '\t' | '\x0c') => {
                words.extend(word.take());
                quote = None;
            }
            (None, '#') => while rest.next_if(|next| *next != '\n').is_some() {},
            (None, '"' | '\'') => {
                word.get_or_insert_default();
                quote = Some(next);
            }
            (Some(open), _) if next == open => quote = None,
            (Some(_), '\\') => match rest.next() {
                Some('\n' | '\r') | None => {
                    while rest.next_if(char::is_ascii_whitespace).is_some() {}
                }
                Some(escaped) => word.get_or_insert_default().push(match escaped {
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    'f' => '\x0c',
                    other => other,
                }),
            },
            _ => word.get_or_insert_default().push(next),
        }
    }

    words.extend(word);
    words
}
