//! Parses Java `.properties` text into entries with line numbers.
//!
//! Knows nothing of ZooKeeper's keys. Corresponds to `java.util.Properties` (`load`), with one
//! difference: a file that is valid UTF-8 is read as UTF-8. Java would read it as ISO-8859-1, but
//! no key depends on that.
//!
//! The crate `java-properties` is not used, because each diagnostic needs a line number and Java's
//! exact rules.

use std::fmt::Write as _;

/// One `key=value` of a file, in file order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PropertyEntry {
    pub key: String,
    pub value: String,
    /// The one-based line on which the key starts. The value may continue on later lines.
    pub line: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Malformed \\uxxxx encoding. Four hexadecimal digits must follow \\u")]
pub struct MalformedEscape {
    pub line: u32,
}

/// Parses all entries. Duplicates are kept, and the last one wins. Keys and values are trimmed, as
/// ZooKeeper does after loading them.
pub fn parse(bytes: &[u8]) -> Result<Vec<PropertyEntry>, MalformedEscape> {
    let entry = |(line, text): (u32, String)| {
        let (key, value) = split_key(&text);
        let key = trim(&unescape(key).ok_or(MalformedEscape { line })?).to_owned();
        let value = trim(&unescape(value).ok_or(MalformedEscape { line })?).to_owned();
        Ok(PropertyEntry { key, value, line })
    };
    let lines = logical_lines(&decode(bytes));
    lines.into_iter().map(entry).collect()
}

/// Writes entries so that [`parse`] returns the same ones (trimmed, with other line numbers).
pub fn write<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut out = String::new();
    for (key, value) in entries {
        escape_into(key, Part::Key, &mut out);
        out.push('=');
        escape_into(value, Part::Value, &mut out);
        out.push('\n');
    }
    out
}

/// Java's `String.trim`: removes all characters up to U+0020 from both ends.
fn trim(text: &str) -> &str {
    text.trim_matches(|c| c <= ' ')
}

fn decode(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.trim_prefix('\u{feff}').to_owned(),
        Err(_) => bytes.iter().map(|&byte| char::from(byte)).collect(),
    }
}

/// Joins continued lines, and drops comments and blank lines. Each result has the number of its
/// first line.
fn logical_lines(text: &str) -> Vec<(u32, String)> {
    let mut lines = Vec::new();
    let mut joined = String::new();
    let mut first = 0;

    // The additional empty line completes a last line that ends with a backslash.
    let text = text.replace("\r\n", "\n") + "\n";
    for (number, line) in (1..=u32::MAX).zip(text.split(['\n', '\r'])) {
        let part = line.trim_start_matches(is_blank);
        // A continuation line that looks like a comment is not one, unless the logical line is
        // still empty.
        if joined.is_empty() {
            if part.is_empty() || part.starts_with(['#', '!']) {
                continue;
            }
            first = number;
        }

        match continued(part) {
            Some(head) => joined.push_str(head),
            None => lines.push((first, std::mem::take(&mut joined) + part)),
        }
    }
    lines
}

/// The line without the last backslash, if the number of trailing backslashes is odd.
pub(crate) fn continued(line: &str) -> Option<&str> {
    let backslashes = line.len() - line.trim_end_matches('\\').len();
    (backslashes % 2 == 1).then(|| &line[..line.len() - 1])
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\x0c')
}

/// Splits at the first unescaped separator: blanks, then at most one `=` or `:`, then blanks.
fn split_key(line: &str) -> (&str, &str) {
    let mut escaped = false;
    for (at, c) in line.char_indices() {
        if escaped {
            escaped = false;
        } else if c == '\\' {
            escaped = true;
        } else if is_blank(c) || c == '=' || c == ':' {
            let rest = line[at..].trim_start_matches(is_blank);
            let rest = rest.trim_prefix(['=', ':']);
            return (&line[..at], rest.trim_start_matches(is_blank));
        }
    }
    (line, "")
}

/// Resolves the backslash escapes. `None` if a `\u` escape is malformed.
fn unescape(text: &str) -> Option<String> {
    // Java writes characters above U+FFFF as two escapes, so the text is collected in UTF-16.
    let mut units: Vec<u16> = Vec::new();
    let mut chars = text.chars();
    while let Some(mut c) = chars.next() {
        if c == '\\' {
            c = match chars.next() {
                None => break,
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some('u') => {
                    let mut unit = 0u32;
                    for _ in 0..4 {
                        unit = unit << 4 | chars.next()?.to_digit(16)?;
                    }
                    units.push(unit as u16);
                    continue;
                }
                Some(other) => other,
            };
        }
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

/// The part of an entry that is escaped. A key needs more escapes than a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Key,
    Value,
}

fn escape_into(text: &str, part: Part, out: &mut String) {
    let is_key = part == Part::Key;
    for (at, c) in text.chars().enumerate() {
        match c {
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\x0c' => out.push_str("\\f"),
            '\\' => out.push_str("\\\\"),
            ' ' if is_key || at == 0 => out.push_str("\\ "),
            '=' | ':' | '#' | '!' if is_key => out.extend(['\\', c]),
            ' '..='~' => out.push(c),
            _ => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    let _ = write!(out, "\\u{unit:04X}");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    fn pairs(text: &str) -> Vec<(String, String, u32)> {
        let entries = parse(text.as_bytes()).unwrap();
        entries
            .into_iter()
            .map(|e| (e.key, e.value, e.line))
            .collect()
    }

    fn one(text: &str) -> (String, String) {
        let mut all = pairs(text);
        assert_eq!(all.len(), 1, "{text:?}");
        let (key, value, _) = all.remove(0);
        (key, value)
    }

    #[test]
    fn separators_and_blanks() {
        for text in [
            "k=v",
            "k:v",
            "k v",
            "k\tv",
            "  k  =  v  ",
            "k = v\r\n",
            "\x0ck:\x0cv",
        ] {
            assert_eq!(one(text), ("k".into(), "v".into()), "{text:?}");
        }
        assert_eq!(one("k==v"), ("k".into(), "=v".into()));
        assert_eq!(one("k"), ("k".into(), String::new()));
        assert_eq!(one("k="), ("k".into(), String::new()));
        assert_eq!(one("server.1: h:1:2"), ("server.1".into(), "h:1:2".into()));
    }

    #[test]
    fn hash_in_a_value_is_not_a_comment() {
        assert_eq!(
            one("tickTime=2000 # ms"),
            ("tickTime".into(), "2000 # ms".into())
        );
        assert_eq!(pairs("# a\n  ! b\n\n \t\n"), vec![]);
    }

    #[test]
    fn lines_are_counted_through_comments_continuations_and_every_line_end() {
        let text = "# first\na=1\r\nb=2\\\n   3\\\r\n  4\rc=5\n\nd=6";
        let expected = [("a", "1", 2), ("b", "234", 3), ("c", "5", 6), ("d", "6", 8)];
        let expected: Vec<_> = expected
            .map(|(k, v, line)| (k.to_owned(), v.to_owned(), line))
            .into();
        assert_eq!(pairs(text), expected);
    }

    #[test]
    fn escapes() {
        assert_eq!(
            one(r"a\ b\=c=x\ty\u0041\q"),
            ("a b=c".into(), "x\tyAq".into())
        );
        assert_eq!(one(r"d=C:\\zk\\data"), ("d".into(), r"C:\zk\data".into()));
        assert_eq!(one(r"d=\uD83D\uDE00"), ("d".into(), "\u{1F600}".into()));
        // An even number of backslashes does not continue the line.
        assert_eq!(pairs("a=b\\\\\nc").len(), 2);
        assert_eq!(parse(b"\n\na=\\u12g4").unwrap_err().line, 3);
        assert_eq!(parse(b"a=\\u12").unwrap_err().line, 1);
    }

    #[test]
    fn a_continuation_at_the_end_and_one_that_looks_like_a_comment() {
        assert_eq!(one("a=b\\"), ("a".into(), "b".into()));
        assert_eq!(one("a=b\\\n#c"), ("a".into(), "b#c".into()));
        // After an empty continued line, a comment is still a comment.
        assert_eq!(pairs("\\\n#c\n\\\n\n\\"), vec![]);
        assert_eq!(pairs("\\\n  a=b"), [("a".into(), "b".into(), 2)]);
    }

    #[test]
    fn duplicates_stay_in_order() {
        assert_eq!(pairs("a=1\na=2").len(), 2);
    }

    #[test]
    fn latin_1_and_utf_8() {
        assert_eq!(parse(b"a=\xe9").unwrap()[0].value, "é");
        assert_eq!(parse("a=é".as_bytes()).unwrap()[0].value, "é");
        assert_eq!(parse("\u{feff}a=1".as_bytes()).unwrap()[0].key, "a");
    }

    proptest! {
        #[test]
        fn bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse(&bytes);
        }

        #[test]
        fn syntax_characters_never_panic(text in r"([a-c =:\\#!u0\n\r\t]|\\u){0,60}") {
            let _ = parse(text.as_bytes());
        }

        #[test]
        fn write_and_parse_round_trip(list in proptest::collection::vec((".{1,12}", ".{0,20}"), 0..8)) {
            let trimmed: Vec<(&str, &str)> = list.iter().map(|(k, v)| (trim(k), trim(v))).collect();
            let read = parse(write(trimmed.iter().copied()).as_bytes()).unwrap();
            let read: Vec<(&str, &str)> =
                read.iter().map(|e| (e.key.as_str(), e.value.as_str())).collect();
            prop_assert_eq!(read, trimmed);
        }
    }
}
