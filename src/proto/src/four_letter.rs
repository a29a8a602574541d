//! Four-letter commands, which a connection to the client port sends in place of a handshake.
//!
//! Corresponds to Java's `FourLetterCommands`.

/// The response while a server has no leader or is still loading its data.
pub const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

base::named_enum! {
    pub enum Command {
        Conf = "conf",
        Cons = "cons",
        Crst = "crst",
        Dirs = "dirs",
        Dump = "dump",
        Envi = "envi",
        Gtmk = "gtmk",
        Hash = "hash",
        Isro = "isro",
        Mntr = "mntr",
        Ruok = "ruok",
        Srst = "srst",
        Srvr = "srvr",
        Stat = "stat",
        /// The trace mask follows, in eight bytes.
        Stmk = "stmk",
        Wchc = "wchc",
        Wchp = "wchp",
        Wchs = "wchs",
        /// What telnet sends when it is interrupted.
        TelnetClose = "telnet close",
        /// ClickHouse Keeper's: requests the leadership.
        Rqld = "rqld",
        /// ClickHouse Keeper's: yields the leadership.
        Ydld = "ydld",
        /// Ferrokeeper's: the alarms.
        Alrm = "alrm",
        /// Ferrokeeper's: the report.
        Rprt = "rprt",
        /// Ferrokeeper's: the reports of the other members.
        Mbrs = "mbrs",
    }
}

impl Command {
    pub const LEN: usize = 4;

    /// The command with which a connection begins. There is no ambiguity with a length prefix: read
    /// as a length, every command is negative or larger than any frame.
    pub fn decode(input: &[u8]) -> Option<Command> {
        let mut all = Command::ALL.iter().copied();
        // From the end, so that the long forms win over `srvr`.
        all.rfind(|command| input.starts_with(command.encode()))
            .or_else(|| Command::parse(str::from_utf8(input.get(..Command::LEN)?).ok()?))
    }

    /// The bytes that a client sends for this command. Our own commands have a long form, which
    /// Java takes for `srvr`. Java logs a stack trace for an unknown command, and a server without
    /// a quorum does not tell whether it is Java.
    pub fn encode(self) -> &'static [u8] {
        match self {
            Command::TelnetClose => b"\xff\xf4\xff\xfd",
            Command::Alrm => b"srvralrm",
            Command::Rprt => b"srvrrprt",
            Command::Mbrs => b"srvrmbrs",
            _ => self.name().as_bytes(),
        }
    }
}
