//! Four-letter commands: parsing, the whitelist, and the responses.
//!
//! The connection reads the command and writes the response; a `StatusSource` supplies the data. Corresponds to Java's
//! `FourLetterCommands` and `server.command`.

mod render;
mod view;
mod whitelist;
mod word;

pub use render::{LONG_NODES, gauges, memory};
pub use view::{
    ConfigView, ConnectionBucket, ConnectionSession, ConnectionView, EnsembleView, ExpiryBucket,
    Gauges, GlobalSessions, ServerState, ServerView, StatusSource, WatchLine, WatchSummary,
    last_operation,
};
pub use whitelist::Whitelist;
pub use word::Word;

/// What the connection must do after a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// Write this, then close.
    Text(String),
    /// Close without a response.
    Close,
}

/// Executes `word`. `argument` should hold `Word::argument_len` bytes; a client that sent fewer gets no response.
pub fn execute(
    word: Word,
    argument: &[u8],
    whitelist: &Whitelist,
    source: &dyn StatusSource,
) -> Response {
    if !whitelist.allows(word) {
        let name = word.name();
        return Response::Text(format!(
            "{name} is not executed because it is not in the whitelist.\n"
        ));
    }
    match word {
        // Not a real command, even when whitelisted.
        Word::TelnetClose => Response::Close,
        Word::Stmk => match argument.first_chunk() {
            Some(mask) => {
                let mask = i64::from_be_bytes(*mask);
                source.set_trace_mask(mask);
                Response::Text(mask.to_string())
            }
            None => Response::Close,
        },
        word => Response::Text(render::reply(word, source)),
    }
}

#[cfg(test)]
mod tests;
