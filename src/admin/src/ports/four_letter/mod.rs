//! Four-letter commands: the whitelist, and the pool in which each command runs.
//!
//! The connection reads the command and writes the response. Corresponds to Java's
//! `server.command`.

mod render;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;

use net::fair_semaphore::FairSemaphore;
use net::{Detection, FourLetterHandler};
use proto::four_letter::Command;

use crate::status::Status;

impl Status {
    fn allows(&self, command: Command) -> bool {
        let settings = self.context.settings.live.get();
        settings.four_letter_whitelist.contains(&command)
    }
}

impl FourLetterHandler for Status {
    fn detect(&self, first: &[u8]) -> Detection {
        let command = Command::decode(first);
        // A command outside the whitelist is rejected without waiting for its argument.
        let wanted = match command {
            Some(Command::Stmk) if self.allows(Command::Stmk) => Command::LEN + size_of::<i64>(),
            _ => Command::LEN,
        };

        if first.len() < wanted {
            return Detection::More(wanted);
        }
        command.map_or(Detection::NoCommand, Detection::Command)
    }

    fn pool(&self, command: Command) -> Option<Arc<FairSemaphore>> {
        use Command::*;
        let pool = match command {
            Envi | Gtmk | Hash | Isro | Rqld | Ruok | Srst | Srvr | Stmk | TelnetClose | Ydld => {
                return None;
            }
            // `mntr` counts the connections' file descriptors.
            Alrm | Cons | Crst | Mntr | Rprt | Stat => &self.pools.cheap,
            Mbrs => &self.pools.ensemble,
            Conf | Dirs | Dump | Wchc | Wchp | Wchs => &self.pools.expensive,
        };
        self.allows(command).then(|| pool.clone())
    }

    fn respond(&self, command: Command, argument: &[u8], remote: SocketAddr) -> String {
        tracing::debug!("Processing {command} command from {remote}");
        if !self.allows(command) {
            return format!("{command} is not executed because it is not in the whitelist.\n");
        }

        let mut text = String::new();
        render::reply(self, self.role(), command, argument, &mut text)
            .expect("a String takes everything");

        // Only a check: the connection charges the text to the budget.
        if matches!(command, Command::Dump | Command::Wchc | Command::Wchp)
            && let Err(why) = self.pools.check_space(&text)
        {
            return format!("{command}: {why}.\n");
        }
        text
    }
}
