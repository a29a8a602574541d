//! The four-letter commands that this server allows.

use super::word::Word;

/// The commands in `4lw.commands.whitelist`, plus those that are allowed implicitly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Whitelist {
    words: u32,
}

impl Whitelist {
    /// Parses the setting: comma-separated commands, or `*` for all that do not change the leader. Unknown commands are
    /// ignored.
    pub fn new(setting: Option<&str>, read_only_mode_enabled: bool) -> Self {
        // The tools need `srvr`, `alrm` and `rprt`, and clients that search for a writable server need `isro`.
        let mut whitelist = Whitelist { words: 0 };
        whitelist.add(Word::Srvr);
        whitelist.add(Word::Alrm);
        whitelist.add(Word::Rprt);
        if read_only_mode_enabled {
            whitelist.add(Word::Isro);
        }
        for name in setting.unwrap_or_default().split(',').map(str::trim) {
            for word in Word::ALL {
                if (name == "*" && !word.changes_leader()) || name == word.name() {
                    whitelist.add(word);
                }
            }
        }
        whitelist
    }

    pub fn allows(&self, word: Word) -> bool {
        self.words & bit(word) != 0
    }

    fn add(&mut self, word: Word) {
        self.words |= bit(word);
    }
}

fn bit(word: Word) -> u32 {
    1 << word as u8
}
