//! The set of four-letter commands.

/// A four-letter command, sent in place of the length prefix of a connection's first frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Word {
    /// Ferrokeeper's own: the alarms, and why the server is not serving.
    Alrm,
    Conf,
    Cons,
    Crst,
    Dirs,
    Dump,
    Envi,
    Gtmk,
    Hash,
    Isro,
    Mntr,
    /// Ferrokeeper's own: this server's state as JSON, for `ferrokeeper ensemble`.
    Rprt,
    /// ClickHouse Keeper's: this member requests leadership.
    Rqld,
    Ruok,
    Srst,
    Srvr,
    Stat,
    Stmk,
    Wchc,
    Wchp,
    Wchs,
    /// ClickHouse Keeper's: this member yields leadership.
    Ydld,
    /// The bytes that telnet sends when it is interrupted.
    TelnetClose,
}

impl Word {
    pub const ALL: [Word; 23] = [
        Word::Alrm,
        Word::Conf,
        Word::Cons,
        Word::Crst,
        Word::Dirs,
        Word::Dump,
        Word::Envi,
        Word::Gtmk,
        Word::Hash,
        Word::Isro,
        Word::Mntr,
        Word::Rprt,
        Word::Rqld,
        Word::Ruok,
        Word::Srst,
        Word::Srvr,
        Word::Stat,
        Word::Stmk,
        Word::Wchc,
        Word::Wchp,
        Word::Wchs,
        Word::Ydld,
        Word::TelnetClose,
    ];

    /// Parses a command. There is no ambiguity with a length prefix: read as a length, every command is negative or
    /// larger than any frame.
    pub fn from_bytes(bytes: [u8; 4]) -> Option<Word> {
        Some(match &bytes {
            b"alrm" => Word::Alrm,
            b"conf" => Word::Conf,
            b"cons" => Word::Cons,
            b"crst" => Word::Crst,
            b"dirs" => Word::Dirs,
            b"dump" => Word::Dump,
            b"envi" => Word::Envi,
            b"gtmk" => Word::Gtmk,
            b"hash" => Word::Hash,
            b"isro" => Word::Isro,
            b"mntr" => Word::Mntr,
            b"rprt" => Word::Rprt,
            b"rqld" => Word::Rqld,
            b"ruok" => Word::Ruok,
            b"srst" => Word::Srst,
            b"srvr" => Word::Srvr,
            b"stat" => Word::Stat,
            b"stmk" => Word::Stmk,
            b"wchc" => Word::Wchc,
            b"wchp" => Word::Wchp,
            b"wchs" => Word::Wchs,
            b"ydld" => Word::Ydld,
            [0xff, 0xf4, 0xff, 0xfd] => Word::TelnetClose,
            _ => return None,
        })
    }

    /// The name in whitelists, logs and error messages.
    pub fn name(self) -> &'static str {
        match self {
            Word::Alrm => "alrm",
            Word::Conf => "conf",
            Word::Cons => "cons",
            Word::Crst => "crst",
            Word::Dirs => "dirs",
            Word::Dump => "dump",
            Word::Envi => "envi",
            Word::Gtmk => "gtmk",
            Word::Hash => "hash",
            Word::Isro => "isro",
            Word::Mntr => "mntr",
            Word::Rprt => "rprt",
            Word::Rqld => "rqld",
            Word::Ruok => "ruok",
            Word::Srst => "srst",
            Word::Srvr => "srvr",
            Word::Stat => "stat",
            Word::Stmk => "stmk",
            Word::Wchc => "wchc",
            Word::Wchp => "wchp",
            Word::Wchs => "wchs",
            Word::Ydld => "ydld",
            Word::TelnetClose => "telnet close",
        }
    }

    pub fn changes_leader(self) -> bool {
        matches!(self, Word::Rqld | Word::Ydld)
    }

    /// The length of the command's argument in bytes. Only relevant if the command is whitelisted.
    pub fn argument_len(self) -> usize {
        if self == Word::Stmk {
            size_of::<i64>()
        } else {
            0
        }
    }
}
