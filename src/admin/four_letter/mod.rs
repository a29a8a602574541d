//! Four-letter commands: their names, the whitelist, and the pool in which each runs.
//!
//! The connection reads the command and writes the response. Corresponds to Java's `FourLetterCommands` and
//! `server.command`.

mod render;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;

use config::FourLetterWhitelist;
use net::fair_semaphore::FairSemaphore;
use net::{Detection, FourLetterHandler};

use crate::status::Status;

/// These take constant time, and need no pool.
const IMMEDIATE: &[&str] = &[
    "envi", "gtmk", "hash", "isro", "rqld", "ruok", "srst", "srvr", "stmk", "ydld",
];
/// `mntr` counts the connections' file descriptors.
const CHEAP: &[&str] = &["alrm", "cons", "crst", "mntr", "rprt", "stat"];
const EXPENSIVE: &[&str] = &["conf", "dirs", "dump", "wchc", "wchp", "wchs"];
/// What telnet sends when it is interrupted.
const TELNET_CLOSE: [u8; 4] = [0xff, 0xf4, 0xff, 0xfd];

/// The command with which a connection begins. There is no ambiguity with a length prefix: read as a length, every
/// command is negative or larger than any frame.
fn parse(first: &[u8]) -> Option<&'static str> {
    let mut words = IMMEDIATE.iter().chain(CHEAP).chain(EXPENSIVE).copied();
    let word = words.find(|word| first.starts_with(word.as_bytes()));
    word.or(first.starts_with(&TELNET_CLOSE).then_some("telnet close"))
}

fn allows(whitelist: &FourLetterWhitelist, word: &str) -> bool {
    match word {
        // Ferrokeeper's own, which the tools need.
        "alrm" | "rprt" => true,
        // ClickHouse Keeper's. These change the leader, so `*` does not include them.
        "rqld" | "ydld" => whitelist.words.iter().any(|allowed| allowed == word),
        _ => whitelist.allows(word),
    }
}

impl FourLetterHandler for Status {
    fn detect(&self, first: &[u8]) -> Detection {
        let word = parse(first);
        // A command outside the whitelist is rejected without waiting for its argument.
        let wanted = match word {
            Some("stmk") if self.config.four_letter_whitelist.allows("stmk") => {
                4 + size_of::<i64>()
            }
            _ => 4,
        };
        match word {
            _ if first.len() < wanted => Detection::More(wanted),
            Some(_) => Detection::Word,
            None => Detection::NoWord,
        }
    }

    fn pool(&self, first: &[u8]) -> Option<Arc<FairSemaphore>> {
        match parse(first).filter(|word| allows(&self.config.four_letter_whitelist, word))? {
            word if CHEAP.contains(&word) => Some(self.pools.cheap.clone()),
            word if EXPENSIVE.contains(&word) => Some(self.pools.expensive.clone()),
            _ => None,
        }
    }

    fn respond(&self, first: &[u8], remote: SocketAddr) -> String {
        let Some(word) = parse(first) else {
            return String::new();
        };
        tracing::debug!("Processing {word} command from {remote}");
        if !allows(&self.config.four_letter_whitelist, word) {
            return format!("{word} is not executed because it is not in the whitelist.\n");
        }
        let mut text = String::new();
        render::reply(self, self.role(), word, &first[4..], &mut text)
            .expect("a String takes everything");
        // Only a check: the connection charges the text to the budget.
        if matches!(word, "dump" | "wchc" | "wchp")
            && let Err(why) = self.pools.check_space(&text)
        {
            return format!("{word}: {why}.\n");
        }
        text
    }
}
