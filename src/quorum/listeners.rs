//! What a member knows of its client ports.

use std::fmt::Display;

use proto::membership::ServerLine;

/// The client ports of this server. A reconfiguration can move them. `Display` gives the text for the log line at the
/// start of serving.
pub trait Listeners: Display + Send + Sync {
    /// The numbers of the plain port and of the TLS port.
    fn numbers(&self) -> [Option<u16>; 2];

    /// Applies the client ports of this server's `server.N` line.
    fn follow(&self, own: &ServerLine);
}
