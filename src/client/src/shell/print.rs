//! Formats stats, events and bytes. Corresponds to Java's `StatPrinter` and the output formatters
//! of zkCli.sh.

use base::time::WallTime;
use base::timestamp::JAVA_DATE;
use base64::prelude::{BASE64_STANDARD, Engine};
use proto::Stat;
use serde_json::{Value, json};

use crate::WatchedEvent;

pub fn stat_lines(stat: &Stat) -> String {
    let date = |unix_ms| WallTime::from_millis(unix_ms).local(JAVA_DATE);
    format!(
        "cZxid = {}\nctime = {}\nmZxid = {}\nmtime = {}\npZxid = {}\ncversion = {}\n\
         dataVersion = {}\naclVersion = {}\nephemeralOwner = 0x{:x}\ndataLength = {}\nnumChildren = {}",
        stat.czxid,
        date(stat.ctime),
        stat.mzxid,
        date(stat.mtime),
        stat.pzxid,
        stat.cversion,
        stat.version,
        stat.aversion,
        stat.ephemeral_owner,
        stat.data_length,
        stat.num_children,
    )
}

/// Formats a stat as JSON. Ids are strings, because JavaScript numbers would lose precision.
pub fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": stat.czxid.to_string(),
        "mzxid": stat.mzxid.to_string(),
        "pzxid": stat.pzxid.to_string(),
        "ctime": stat.ctime,
        "mtime": stat.mtime,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeralOwner": format!("{:#x}", stat.ephemeral_owner),
        "dataLength": stat.data_length,
        "numChildren": stat.num_children,
    })
}

/// Adds a znode's data to an object: as text, or in base 64 if the data is not UTF-8.
pub fn add_data(json: &mut Value, data: Option<&[u8]>) {
    match data
        .map(|data| str::from_utf8(data).map_err(|_| base64(data)))
        .transpose()
    {
        Ok(text) => json["data"] = text.into(),
        Err(encoded) => json["dataBase64"] = encoded.into(),
    }
}

pub fn event_json(event: &WatchedEvent) -> Value {
    json!({
        "event": java_name(event.kind.name()),
        "path": event.path,
        "zxid": event.zxid.to_string(),
        "state": java_name(event.state.name()),
    })
}

/// Converts the name of a constant to Java's spelling. Java writes `NODE_CREATED` as `NodeCreated`.
pub fn java_name(name: Option<&str>) -> String {
    let words = name.unwrap_or("UNKNOWN").split('_');
    let capitalised = |word: &str| word[..1].to_owned() + &word[1..].to_lowercase();
    words.map(capitalised).collect()
}

/// Escapes control characters, which could forge lines or drive the terminal.
pub fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let _ = base::escape::one_line(&mut shown, text);
    shown
}

pub fn base64(data: &[u8]) -> String {
    BASE64_STANDARD.encode(data)
}

pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).ok()
}

/// A hex dump in Netty's format. Empty if there is no data.
pub(crate) fn hex_dump(data: &[u8]) -> String {
    if data.is_empty() {
        return String::new();
    }

    let mut text = String::from(
        "         +-------------------------------------------------+\n\
         \u{20}        |  0  1  2  3  4  5  6  7  8  9  a  b  c  d  e  f |\n\
         +--------+-------------------------------------------------+----------------+",
    );
    for (row, bytes) in data.chunks(16).enumerate() {
        let hex = String::from_iter(bytes.iter().map(|byte| format!(" {byte:02x}")));
        let ascii = String::from_iter(bytes.iter().map(|byte| match byte {
            0x20..=0x7e => char::from(*byte),
            _ => '.',
        }));
        text += &format!("\n|{:08x}|{hex:48} |{ascii:16}|", row * 16);
    }
    text + "\n+--------+-------------------------------------------------+----------------+"
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn hex_dump_format() {
        assert_eq!(hex_dump(b""), "");
        let table = hex_dump(b"0123456789abcdef\nz");
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(
            lines[3],
            "|00000000| 30 31 32 33 34 35 36 37 38 39 61 62 63 64 65 66 |0123456789abcdef|"
        );
        assert_eq!(
            lines[4],
            "|00000010| 0a 7a                                           |.z              |"
        );
        assert_eq!(lines.len(), 6);
    }
}
