//! Every record encodes to the same bytes as in Java, and every numeric code has the same name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use proto::{ErrorCode, EventType, KeeperState, OpCode, client, quorum, txn};
use serde::{Deserialize, Serialize};

use crate::fill::{self, Source};
use crate::list::with_every_record;

pub(crate) const GOLDEN: &str =
    include_str!("../../../../compat-tests/protocol/golden/records.txt");

/// Records that are in the schema, but have no type here: they are unused, or written field by
/// field.
const UNUSED: [&str; 17] = [
    "CreateTxnV0",
    "CreateTTLTxn",
    "CreateContainerTxn",
    "SetSASLRequest",
    "Create2Response",
    "SetDataResponse",
    "SetACLResponse",
    "SyncResponse",
    "ExistsResponse",
    "GetEphemeralsResponse",
    "GetAllChildrenNumberResponse",
    "GetMaxChildrenRequest",
    "GetMaxChildrenResponse",
    "GetStatPersistedRequest",
    "GetStatPersistedResponse",
    "SetMaxChildrenRequest",
    "SetMaxChildrenTxn",
];

/// Bytes by record and variant.
pub(crate) fn golden() -> BTreeMap<(&'static str, &'static str), Vec<u8>> {
    let lines = GOLDEN
        .lines()
        .map(|line| line.split(' ').collect::<Vec<_>>());
    let records = lines.filter(|words| words[0] == "record");
    records
        .map(|words| ((words[1], words[2]), hex(words[3])))
        .collect()
}

pub(crate) fn hex(text: &str) -> Vec<u8> {
    let digits = text.as_bytes().as_chunks::<2>().0.iter();
    digits
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

/// The field values that `Golden.java` uses.
pub(crate) struct Variant {
    pub name: &'static str,
    /// The variant called for a null vector, but the record cannot distinguish null from empty.
    pub null_as_empty: bool,
}

impl Variant {
    fn pick<T>(&self, filled: T, empty: T, null: T) -> T {
        match self.name {
            "filled" => filled,
            "empty" => empty,
            "null" => null,
            other => panic!("no variant is called {other}"),
        }
    }
}

fn java_hash(key: &str) -> i32 {
    key.encode_utf16().fold(0, |hash: i32, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    })
}

impl Source for Variant {
    fn bool(&mut self, _: &str) -> bool {
        self.pick(true, false, false)
    }

    fn int(&mut self, key: &str) -> i32 {
        self.pick(java_hash(key), 0, i32::MIN)
    }

    fn long(&mut self, key: &str) -> i64 {
        let filled = i64::from(java_hash(key)).wrapping_mul(4_294_967_311);
        self.pick(filled, 0, i64::MIN)
    }

    fn text(&mut self, key: &str) -> String {
        let filled = format!("{key}-\u{e9}\u{20ac}");
        self.pick(filled, String::new(), String::new())
    }

    fn bytes(&mut self, key: &str) -> Vec<u8> {
        let filled = [key.as_bytes(), &[0, 0xff]].concat();
        self.pick(filled, Vec::new(), Vec::new())
    }

    fn is_null(&mut self, _: &str) -> bool {
        self.pick(false, false, true)
    }

    fn count(&mut self, _: &str) -> usize {
        self.null_as_empty |= self.name == "null";
        self.pick(2, 0, 0)
    }
}

fn check<T>(name: &str, variant: &'static str, bytes: &'static [u8])
where
    T: Deserialize<'static> + Serialize + PartialEq + Debug,
{
    let mut source = Variant {
        name: variant,
        null_as_empty: false,
    };
    let expected: T = fill::record(name, &mut source);
    let mut input = bytes;
    let decoded: T = jute::read(&mut input).unwrap();
    assert_eq!(decoded, expected, "{name} {variant}");
    assert!(input.is_empty(), "{name} {variant} was not read to its end");

    let mut encoded = jute::to_vec(&decoded).unwrap();
    if source.null_as_empty {
        assert_ne!(encoded, bytes, "{name} {variant}");
        let null = [255; 4];
        let at = bytes.windows(4).position(|window| window == null).unwrap();
        encoded[at..at + 4].copy_from_slice(&null);
    }
    assert_eq!(encoded, bytes, "{name} {variant}");
}

#[test]
fn every_record_encodes_as_in_java() {
    let golden: &'static BTreeMap<_, _> = Box::leak(Box::new(golden()));
    let mut seen: BTreeSet<&str> = UNUSED.into();
    // A `QuorumPacket` is unframed and arrives incrementally, so it has its own decoder: see
    // `servers.rs`.
    seen.insert("QuorumPacket");
    macro_rules! check_all {
        (() $($module:ident::$record:ident = $name:literal,)*) => {$(
            for variant in ["filled", "empty", "null"] {
                match golden.get(&($name, variant)) {
                    Some(bytes) => check::<$module::$record>($name, variant, bytes),
                    // This record's string is never null.
                    None if $name == "DeleteContainerRequest" && variant == "null" => {}
                    None => panic!("records.txt has no line for {} {variant}", $name),
                }
            }
            assert!(seen.insert($name), "{} is listed twice", $name);
        )*};
    }
    with_every_record!(check_all);
    for (name, _) in golden.keys() {
        assert!(seen.contains(name), "{name} is in records.txt only");
    }
}

#[test]
fn every_code_is_named_as_in_java() {
    fn ours<T: Copy>(named: &[(T, &str)], number: fn(T) -> i32) -> BTreeMap<String, i32> {
        let plain = |name: &str| name.replace('_', "").to_lowercase();
        let entries = named.iter();
        entries
            .map(|(value, name)| (plain(name), number(*value)))
            .collect()
    }
    fn theirs(kind: &str) -> BTreeMap<String, i32> {
        let lines = GOLDEN
            .lines()
            .map(|line| line.split(' ').collect::<Vec<_>>());
        lines
            .filter(|words| words[0] == kind)
            .map(|words| (words[1].to_lowercase(), words[2].parse().unwrap()))
            .collect()
    }
    // Opcodes from 500 up are ClickHouse Keeper's.
    let java = OpCode::NAMED.iter().filter(|(code, _)| code.0 < 500);
    let java: Vec<_> = java.copied().collect();
    assert_eq!(ours(&java, |code| code.0), theirs("opcode"));
    assert_eq!(ours(ErrorCode::NAMED, |code| code.0), theirs("error"));
    assert_eq!(ours(EventType::NAMED, |code| code.0), theirs("event"));
    assert_eq!(ours(KeeperState::NAMED, |code| code.0), theirs("state"));
    assert_eq!(OpCode(-77).name(), None);
    assert_eq!(OpCode(-77).to_string(), "-77");
    assert_eq!(ErrorCode(-101).to_string(), "NO_NODE");
}
