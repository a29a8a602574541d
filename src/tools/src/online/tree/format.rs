//! The format of a dump: JSON lines, with each parent before its descendants.
//!
//! ```text
//! {"dump":1,"top":"/a","zxid":"0x1f"}                                  the zxid is null in a dump of a running server
//! {"path":"/a","data":"text","acl":["world:anyone:cdrwa"],"stat":{..}}
//! {"path":"/a/b","dataBase64":"/w==","acl":[..],"ttlMs":60000,"stat":{..}}                       or "container":true
//! {"path":"/a/c","unreadable":true}
//! {"end":true,"znodes":2,"ephemerals":0}                               a dump without this line is truncated
//! ```
//!
//! The fields of a znode are named as in the shell's JSON. An operator may filter or edit the lines
//! between the first and the last, and only `path` is required.
//!
//! In a dump of an earlier moment, a znode whose sequence counter was used afterwards has the first
//! unused number in `laterCounter`.

use std::io::{BufRead, Read};

use base::ids::Zxid;
use base::time::Millis;
use client::acl;
use client::path::is_within;
use client::shell::print;
use datatree::tree::Kind;
use proto::Acl;
use serde::Deserialize;
use serde_json::{Value, json};

use super::numbers;
use super::source::Znode;
use crate::common::error::bail;

const VERSION: i64 = 1;
/// The longest line, which is far above any `jute.maxbuffer` in use. Keeps a file that is no dump
/// from filling the memory.
const LINE_BYTES_MAX: u64 = 1 << 30;

pub(super) fn header(top: &str, zxid: Option<Zxid>) -> Value {
    let zxid = zxid.map(|zxid| zxid.to_string());
    json!({ "dump": VERSION, "top": top, "zxid": zxid })
}

pub(super) fn znode(znode: &Znode, later_counter: Option<u32>) -> Value {
    let mut line = json!({ "path": znode.path });
    match znode.data.as_deref().map(|data| (data, as_text(data))) {
        None => line["data"] = Value::Null,
        Some((_, Some(text))) => line["data"] = json!(text),
        Some((data, None)) => line["dataBase64"] = json!(print::base64(data)),
    }

    line["acl"] = json!(Vec::from_iter(znode.acl.iter().map(acl::text)));
    match znode.kind {
        Kind::Container => line["container"] = json!(true),
        Kind::Ttl(ttl) => line["ttlMs"] = json!(Millis(ttl)),
        Kind::Persistent | Kind::Ephemeral(_) => {}
    }

    line["stat"] = print::stat_json(&znode.stat);
    if let Some(counter) = later_counter {
        line["laterCounter"] = json!(counter);
    }
    line
}

fn as_text(data: &[u8]) -> Option<&str> {
    let is_binary = |c: char| c.is_control() && !matches!(c, '\n' | '\r' | '\t');
    std::str::from_utf8(data)
        .ok()
        .filter(|text| !text.contains(is_binary))
}

pub(super) fn unreadable(path: &str) -> Value {
    json!({ "path": path, "unreadable": true })
}

pub(super) fn end(znodes: u64, ephemerals: u64) -> Value {
    json!({ "end": true, "znodes": znodes, "ephemerals": ephemerals })
}

/// Whether the server has replaced the hash of a digest, as it does for a client without the ADMIN
/// permission.
pub(super) fn is_masked(entry: &Acl<'_>) -> bool {
    entry.id.scheme.or_empty() == "digest" && entry.id.id.or_empty().ends_with(":x")
}

/// What a load needs of a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DumpRecord {
    pub path: String,
    pub data: Option<Vec<u8>>,
    pub acl: Vec<Acl<'static>>,
    pub kind: Kind,
    pub may_have_children: bool,
    /// The number of the next sequential child.
    pub counter: Option<i64>,
    /// The data version when the znode was dumped.
    pub version: u32,
    pub acl_version: u32,
    /// An ancestor that the dump lacks. Created if missing, and never changed.
    pub is_implied: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line {
    Znode(DumpRecord),
    Unreadable(String),
    End { znodes: u64 },
}

#[derive(Deserialize)]
struct Header {
    dump: i64,
    top: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Fields {
    path: String,
    data: Option<String>,
    data_base64: Option<String>,
    acl: Option<Vec<String>>,
    container: bool,
    #[serde(rename = "ttlMs")]
    ttl: Option<Millis>,
    stat: StatFields,
    later_counter: Option<u32>,
    unreadable: bool,
    end: bool,
    znodes: u64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatFields {
    num_children: Option<i32>,
    cversion: Option<i32>,
    version: Option<i32>,
    aversion: Option<i32>,
}

pub(super) struct Reader<R> {
    input: R,
    line: Vec<u8>,
    line_number: u64,
    /// The path that was dumped.
    pub top: String,
}

impl<R: BufRead> Reader<R> {
    pub(crate) fn new(input: R) -> Result<Reader<R>, String> {
        let mut reader = Reader {
            input,
            line: Vec::new(),
            line_number: 0,
            top: String::new(),
        };

        if !reader.read_line()? {
            bail!("the input is empty: give the output of `ferrokeeper tree dump`");
        }

        let Header { dump, top } = serde_json::from_slice(&reader.line)
            .map_err(|_| "the input does not begin like the output of `ferrokeeper tree dump`")?;
        if dump != VERSION {
            bail!("the dump has format {dump}: load it with a newer release");
        }
        client::path::validate(&top).map_err(|e| e.to_string())?;

        reader.top = top;
        Ok(reader)
    }

    /// Reads the next line of the dump. Not to be called after [`Line::End`].
    pub(crate) fn read(&mut self) -> Result<Line, String> {
        let truncated = |lines| format!("the dump is truncated after line {lines}: dump again");
        if !self.read_line()? {
            return Err(truncated(self.line_number));
        }

        let number = self.line_number;
        let line = match serde_json::from_slice(&self.line) {
            Err(e) if e.is_eof() && !self.line.ends_with(b"\n") => {
                return Err(truncated(number - 1));
            }
            // The parser's message may quote data.
            Err(e) => Err(format!(
                "invalid JSON or a wrong type in column {}",
                e.column()
            )),
            Ok(fields) => parse(fields, &self.top),
        };
        let line = line.map_err(|why| format!("line {number} of the dump: {why}"))?;

        if matches!(line, Line::End { .. }) && self.read_line()? {
            bail!(
                "the input goes on after the dump's end in line {number}: load one dump at a time"
            );
        }
        Ok(line)
    }

    /// Reads the next line that is not blank into `line`. Returns false at the end of the input.
    fn read_line(&mut self) -> Result<bool, String> {
        loop {
            self.line.clear();
            let read = (&mut self.input)
                .take(LINE_BYTES_MAX)
                .read_until(b'\n', &mut self.line);
            if read.map_err(|e| format!("cannot read the dump: {e}"))? == 0 {
                return Ok(false);
            }

            self.line_number += 1;
            if !self.line.trim_ascii().is_empty() {
                return Ok(true);
            }
        }
    }
}

fn parse(fields: Fields, top: &str) -> Result<Line, String> {
    if fields.end {
        return Ok(Line::End {
            znodes: fields.znodes,
        });
    }

    let path = fields.path;
    client::path::validate(&path).map_err(|e| e.to_string())?;
    if !is_within(&path, top) {
        bail!("{path} is not below {top}, which the first line names");
    }
    if fields.unreadable {
        return Ok(Line::Unreadable(path));
    }

    let data = match (fields.data, fields.data_base64) {
        (text, None) => text.map(String::into_bytes),
        (None, Some(text)) => Some(print::from_base64(&text).ok_or("dataBase64 is not base64")?),
        (Some(_), Some(_)) => return Err("a znode has either data or dataBase64".to_owned()),
    };

    let acl = match fields.acl {
        None => acl::open(),
        Some(entries) => {
            let acl: Option<Vec<_>> = entries
                .iter()
                .map(|entry| acl::parse_strictly(entry).ok())
                .collect();
            acl.ok_or("an ACL entry does not have the form scheme:id:cdrwa")?
        }
    };

    let kind = match fields.ttl {
        Some(Millis(ttl)) => Kind::Ttl(ttl),
        None if fields.container => Kind::Container,
        None => Kind::Persistent,
    };
    let may_have_children = fields.stat.num_children != Some(0);
    let counts = fields.stat.cversion.zip(fields.stat.num_children);
    let counter = counts.map(|(cversion, children)| numbers::counter(cversion, children));

    Ok(Line::Znode(DumpRecord {
        path,
        data,
        acl,
        kind,
        may_have_children,
        counter: counter.max(fields.later_counter.map(i64::from)),
        version: changes(fields.stat.version),
        acl_version: changes(fields.stat.aversion),
        is_implied: false,
    }))
}

/// The number of changes that a version stands for. The versions of `/zookeeper/config` are -1, and
/// count nothing.
fn changes(version: Option<i32>) -> u32 {
    match version {
        None | Some(-1) => 0,
        Some(version) => version.cast_unsigned(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::time::millis;

    use super::*;

    fn read_all(dump: &[u8]) -> Result<Vec<Line>, String> {
        let mut reader = Reader::new(dump)?;
        let mut lines = Vec::new();
        loop {
            match reader.read()? {
                Line::End { .. } => return Ok(lines),
                line => lines.push(line),
            }
        }
    }

    fn dump(line: impl std::fmt::Display) -> String {
        format!("{}\n{line}\n{}\n", header("/a", None), end(1, 0))
    }

    #[test]
    fn znodes_survive_a_round_trip() {
        let acl = vec![
            acl::entry("x509", "CN=a,O=b:c", 5),
            acl::entry("ip", "::1", 0),
        ];
        for (data, kind) in [
            (None, Kind::Persistent),
            (Some(&b""[..]), Kind::Container),
            (Some("ä\n\"".as_bytes()), Kind::Ttl(millis(7))),
            (Some(b"\xff\0"), Kind::Persistent),
            (Some("\u{9b}2J".as_bytes()), Kind::Persistent),
        ] {
            let data = data.map(<[u8]>::to_vec);
            let acl = acl.clone();
            let dump = dump(znode(
                &Znode {
                    data: data.clone(),
                    acl: acl.clone(),
                    kind,
                    ..Znode::example("/a", 0)
                },
                None,
            ));
            assert!(!dump.contains('\u{9b}'));
            let record = DumpRecord {
                path: "/a".to_owned(),
                data,
                acl,
                kind,
                may_have_children: false,
                counter: Some(0),
                version: 0,
                acl_version: 0,
                is_implied: false,
            };
            assert_eq!(read_all(dump.as_bytes()).unwrap(), [Line::Znode(record)]);
        }
    }

    #[test]
    fn every_truncation_is_detected() {
        let dump = dump(znode(&Znode::example("/a", 0), None));
        for length in 0..dump.len() - 1 {
            assert!(read_all(&dump.as_bytes()[..length]).is_err(), "{length}");
        }
        assert!(read_all(dump.repeat(2).as_bytes()).is_err());
    }

    #[test]
    fn invalid_lines_are_named() {
        for line in [
            "{}",
            r#"{"path":"/ab"}"#,
            r#"{"path":"/a/../b"}"#,
            r#"{"path":"/a","data":1}"#,
            r#"{"path":"/a","dataBase64":"!"}"#,
            r#"{"path":"/a","acl":["world:anyone:z"]}"#,
        ] {
            let error = read_all(dump(line).as_bytes()).unwrap_err();
            assert!(error.starts_with("line 2 of the dump: "), "{error}");
        }
    }
}
