//! What a configuration leads to. `Config::load` lists the findings about the text, and
//! `server::findings` those about this machine. Callers decide by a finding's impact, and never by
//! its wording.

use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub impact: Impact,
    /// Names the file or the setting, and never has the value of a secret.
    pub text: String,
    /// The line of the configuration, if the finding is about one. The text then begins with that
    /// location.
    pub line: Option<u32>,
}

/// What a finding means for a server that starts now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impact {
    /// Nothing is wrong, and the text only repeats the configuration, in the words of Java's log.
    Echo,
    /// Nothing is wrong, but the operator may not expect this.
    Hint,
    /// Logged as a warning, but asks nothing of an operator who comes from Java with the same file.
    Harmless,
    Warning,
    /// A line has no effect. The text quotes the key, which may be a password that has slipped onto
    /// its own line.
    UnknownKey,
    /// This process cannot tell, for a reason that would not hinder a new server.
    Unchecked,
    /// The server runs, and refuses clients that have valid credentials.
    RefusesLogins,
    /// The start needs something that this process cannot reach. Another user or another machine
    /// may have it.
    Unavailable,
    /// The server runs, but members with the same configuration refuse it, at least if they run
    /// Java.
    CannotJoin,
    CannotStart,
}

impl Finding {
    pub fn new(impact: Impact, text: impl ToString) -> Finding {
        let text = text.to_string();
        Finding {
            impact,
            text,
            line: None,
        }
    }

    /// Whether this warns of one line, such as a misspelled key.
    pub fn warns_of_line(&self) -> bool {
        self.impact.is_warning() && self.line.is_some()
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Impact {
    /// Whether the log has the finding as a warning or worse.
    pub fn is_warning(self) -> bool {
        !matches!(self, Impact::Echo | Impact::Hint)
    }

    /// Whether a server that starts as this user on this machine would not serve.
    pub fn keeps_server_out(self) -> bool {
        match self {
            Impact::Echo
            | Impact::Hint
            | Impact::Harmless
            | Impact::Warning
            | Impact::UnknownKey
            | Impact::Unchecked
            | Impact::RefusesLogins => false,
            Impact::Unavailable | Impact::CannotJoin | Impact::CannotStart => true,
        }
    }
}
