//! Errors and findings from reading a configuration: where a setting came from, what is wrong with
//! it, and what the operator should know. Logging is left to the caller.
//!
//! Corresponds to Java's `QuorumPeerConfig.ConfigException` and the log output of that parser.

use std::fmt;
use std::sync::Arc;

use crate::{Finding, Impact};

/// The source of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    File {
        name: Arc<str>,
        line: u32,
    },
    /// A Java system property, by its full name (`-Dname=value`).
    Property(String),
    /// The positional arguments, or the built-in settings used when there are no arguments.
    Arguments,
}

impl Origin {
    pub(crate) fn line(&self) -> Option<u32> {
        match self {
            Origin::File { line, .. } => Some(*line),
            Origin::Property(_) | Origin::Arguments => None,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File { name, line } => write!(f, "{name}:{line}"),
            Origin::Property(name) => write!(f, "-D{name}"),
            Origin::Arguments => f.write_str("arguments"),
        }
    }
}

/// An error that keeps the server from starting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ConfigError {
    pub line: Option<u32>,
    pub key: Option<String>,
    /// Where, what is wrong and what is allowed. Contains Java's own message if there is one.
    pub message: String,
}

impl ConfigError {
    /// An error in the configuration as a whole rather than in one key.
    pub fn general(message: impl Into<String>) -> Self {
        ConfigError {
            line: None,
            key: None,
            message: message.into(),
        }
    }
}

/// The errors and the findings of a configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Diagnostics {
    pub errors: Vec<ConfigError>,
    pub findings: Vec<Finding>,
}

/// Diagnostics with at least one error, in the order of the file.
pub type Invalid = Diagnostics;

impl Diagnostics {
    pub(crate) fn general(&mut self, impact: Impact, text: impl Into<String>) {
        self.add(impact, &Origin::Arguments, text);
    }

    pub(crate) fn warn(&mut self, origin: &Origin, text: impl Into<String>) {
        self.add(Impact::Warning, origin, text);
    }

    pub(crate) fn add(&mut self, impact: Impact, origin: &Origin, text: impl Into<String>) {
        let text = match origin {
            Origin::Arguments => text.into(),
            _ => format!("{origin}: {}", text.into()),
        };
        let line = origin.line();
        self.findings.push(Finding { impact, line, text });
    }

    pub(crate) fn general_error(&mut self, message: impl Into<String>) {
        self.errors.push(ConfigError::general(message));
    }

    pub(crate) fn error(&mut self, origin: &Origin, key: &str, why: impl fmt::Display) {
        let message = match origin {
            Origin::File { .. } => format!("{origin}: {key}: {why}"),
            Origin::Property(_) => format!("{origin}: {why}"),
            Origin::Arguments => format!("{key}: {why}"),
        };
        let line = origin.line();
        let key = Some(key.to_owned());
        self.errors.push(ConfigError { line, key, message });
    }

    /// An error in a line that has no key.
    pub(crate) fn syntax_error(&mut self, file: &str, line: u32, why: impl fmt::Display) {
        self.errors.push(ConfigError {
            line: Some(line),
            ..ConfigError::general(format!("{file}:{line}: {why}"))
        });
    }

    pub(crate) fn has_error_in(&self, keys: impl Fn(&str) -> bool) -> bool {
        let mut errors = self.errors.iter();
        errors.any(|error| error.key.as_deref().is_some_and(&keys))
    }

    /// Turns the errors from this index on into warnings of `consequence`. Returns whether there
    /// were any.
    pub(crate) fn tolerate(&mut self, first: usize, consequence: &str) -> bool {
        let errors = self.errors.split_off(first);
        for error in &errors {
            self.general(Impact::Warning, format!("{consequence}: {error}"));
        }
        !errors.is_empty()
    }
}

impl From<ConfigError> for Invalid {
    fn from(error: ConfigError) -> Self {
        Invalid {
            errors: vec![error],
            findings: Vec::new(),
        }
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<_> = self.errors.iter().map(ConfigError::to_string).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for Invalid {}
