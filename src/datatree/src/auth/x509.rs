//! The `x509` scheme: validates names in ACLs. Names are compared as plain text.
//!
//! Checks the distinguished name syntax that Java's `X500Principal` accepts (RFC 2253, plus the
//! semicolons and spaces of RFC 1779). Nothing is decoded: the text is stored as sent.
//!
//! The parser is hand-written because a request can be full of names, and checking them blocks
//! other clients: with `nom`, a megabyte took ten times as long. Each function consumes a prefix of
//! its input and returns the rest.

/// The attribute names that Java knows; all others have to be object identifiers.
const KEYWORDS: [&str; 21] = [
    "CN",
    "C",
    "L",
    "S",
    "ST",
    "O",
    "OU",
    "T",
    "IP",
    "STREET",
    "DC",
    "DNQUALIFIER",
    "DNQ",
    "SURNAME",
    "GIVENNAME",
    "INITIALS",
    "GENERATION",
    "EMAIL",
    "EMAILADDRESS",
    "UID",
    "SERIALNUMBER",
];

/// Whether `name` is a distinguished name. The empty name is valid.
pub(crate) fn is_valid_name(name: &str) -> bool {
    let mut input = name.as_bytes();
    loop {
        match attribute(input) {
            Some([]) => return true,
            // A plus joins the parts of one RDN; syntactically it is a separator like a comma.
            Some([b',' | b';' | b'+', rest @ ..]) => input = rest,
            _ => return name.is_empty(),
        }
    }
}

/// Consumes one `type=value` pair, and the blanks around the pair.
fn attribute(input: &[u8]) -> Option<&[u8]> {
    let (kind, rest) = split_while(skip_blanks(input), |b| {
        b.is_ascii_alphanumeric() || *b == b'.'
    });
    if !is_object_identifier(kind) && !is_keyword(kind) {
        return None;
    }

    let rest = match skip_blanks(skip_blanks(rest).strip_prefix(b"=")?) {
        [b'#', value @ ..] => encoded(value)?,
        [b'"', value @ ..] => quoted(value)?,
        value => plain(value)?,
    };
    Some(skip_blanks(rest))
}

/// Splits off the longest prefix whose bytes satisfy `belongs`.
fn split_while(input: &[u8], belongs: impl Fn(&u8) -> bool) -> (&[u8], &[u8]) {
    input.split_at(input.iter().take_while(|byte| belongs(byte)).count())
}

fn skip_blanks(input: &[u8]) -> &[u8] {
    split_while(input, |byte| matches!(byte, b' ' | b'\n' | b'\r')).1
}

fn is_keyword(word: &[u8]) -> bool {
    KEYWORDS
        .iter()
        .any(|known| known.as_bytes().eq_ignore_ascii_case(word))
}

/// Whether `word` is a dotted object identifier such as `2.5.4.3`, with an optional prefix `OID.`.
/// The first number is 0, 1 or 2, and after 0 or 1 the second is below 40.
fn is_object_identifier(word: &[u8]) -> bool {
    let numbers = match word.split_at_checked(4) {
        Some((prefix, rest)) if prefix.eq_ignore_ascii_case(b"OID.") => rest,
        _ => word,
    };

    // Saturating is fine: only small numbers need to be distinguished.
    let digit = |sum: u8, byte: &u8| {
        let is_digit = byte.is_ascii_digit();
        is_digit.then(|| sum.saturating_mul(10).saturating_add(byte - b'0'))
    };
    let number = |arc: &[u8]| arc.iter().try_fold(0, digit).filter(|_| !arc.is_empty());

    let mut arcs = numbers.split(|byte| *byte == b'.').map(number);
    let first_two = (arcs.next().flatten(), arcs.next().flatten());
    matches!(first_two, (Some(0 | 1), Some(0..40)) | (Some(2), Some(_)))
        && arcs.all(|arc| arc.is_some())
}

/// Consumes a hex-encoded BER value: a single element with a correct length.
fn encoded(input: &[u8]) -> Option<&[u8]> {
    let (hex, rest) = split_while(input, u8::is_ascii_hexdigit);
    let digit = |at: usize| Some(char::from(*hex.get(at)?).to_digit(16)? as usize);
    let byte = |at: usize| Some(digit(2 * at)? << 4 | digit(2 * at + 1)?);

    let (header, length) = match byte(1)? {
        short @ 0..=0x7f => (2, short),
        0x81 => (3, byte(2)?),
        0x82 => (4, byte(2)? << 8 | byte(3)?),
        _ => return None,
    };
    (hex.len() == 2 * (header + length)).then_some(rest)
}

/// Consumes a quoted value, from after the opening quote up to and including the closing quote.
fn quoted(mut input: &[u8]) -> Option<&[u8]> {
    loop {
        input = match input {
            [b'"', rest @ ..] => return Some(rest),
            // Java rejects an escaped space inside quotes, where no escape is needed.
            [] | [b'\\', b' ', ..] => return None,
            [b'\\', rest @ ..] => escaped(rest)?,
            [_, rest @ ..] => rest,
        };
    }
}

/// Consumes an unquoted value, up to the next unescaped special character.
fn plain(mut input: &[u8]) -> Option<&[u8]> {
    loop {
        input = match input {
            [] | [b',' | b';' | b'+' | b'"' | b'<' | b'>', ..] => return Some(input),
            [b'\\', rest @ ..] => escaped(rest)?,
            [_, rest @ ..] => rest,
        };
    }
}

/// Consumes the escape sequence after a backslash.
fn escaped(input: &[u8]) -> Option<&[u8]> {
    match input {
        [
            b' ' | b',' | b'=' | b'+' | b'<' | b'>' | b'#' | b';' | b'"' | b'\\',
            rest @ ..,
        ] => Some(rest),
        [high, low, rest @ ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => Some(rest),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    // The expected results come from Java 17's X500Principal.
    #[test]
    fn valid_names() {
        for name in [
            "",
            "CN=a",
            "CN=",
            "CN= ",
            "  CN = a ",
            "cn=a, o=b",
            "CN=a , O=b",
            "CN=a;O=b",
            "CN=a+O=b",
            "CN=a+ O=b",
            "CN=a,\n O=b",
            "CN=,O=b",
            "CN==a",
            "CN=a=b",
            "CN=a#b",
            "CN=a\nO=b",
            "CN=é",
            "1.2.3=a",
            "1.2=x",
            "0.1=a",
            "01.2=a",
            "1.02.3=a",
            "2.999=a",
            "2.5.4.99999999999=a",
            "OID.1.2.3=a",
            "oid.1.2.3=a",
            "2.5.4.3=#0c0161",
            "CN=#040161",
            "CN=#3000",
            "CN=\"a,b\"",
            "CN=\"a\" ",
            "CN=\"\"",
            "CN=\"a\\\"b\"",
            "CN=\"a\\,b\"",
            "CN=\"a\\41b\"",
            "CN=a\\,b",
            "CN=a\\\\",
            "CN=a\\41",
            "CN=a\\20",
            "CN=\\ a",
            "CN=\\#a",
            "CN=a\\=b",
            "emailAddress=x@y",
            "serialNumber=1",
            "street=x",
            "T=a",
            "DNQ=a",
            "S=CA",
            "IP=1",
            "givenname=x",
            "UID=a",
        ] {
            assert!(is_valid_name(name), "{name:?}");
        }
    }

    #[test]
    fn long_encoded_values_need_the_right_length() {
        for (header, length) in [("0c8180", 128), ("0c820100", 256)] {
            let name = |length| format!("CN=#{header}{}", "61".repeat(length));
            assert!(is_valid_name(&name(length)));
            assert!(!is_valid_name(&name(length - 1)));
        }
    }

    #[test]
    fn invalid_names() {
        for name in [
            " ",
            ",",
            "=a",
            "a",
            "CN",
            "CN=a,",
            "CN=a, ",
            "CN=a;",
            "CN=a,,O=b",
            "CN=a+",
            "+CN=a",
            "XX=a",
            "C N=a",
            "description=1",
            "sn=x",
            "OID.CN=a",
            "1=a",
            "3.2.1=x",
            "1.40=a",
            "1..2=a",
            ".1=a",
            "1.2.=a",
            "CN=#",
            "CN=#0",
            "CN=#zz",
            "CN=#04",
            "CN=#0401",
            "CN=#0c0261",
            "CN=#0c01616161",
            "CN=#300000",
            "CN=#FF01",
            "CN=\"a",
            "CN=\"a\"b",
            "CN=\"a\\qb\"",
            "CN=a\\",
            "CN=a\\q",
            "CN=a\\4",
            "CN=\"\\ a\"",
            "CN=a<b",
            "CN=a>b",
            "CN=a\"b",
        ] {
            assert!(!is_valid_name(name), "{name:?}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_never_panics(text in any::<String>(), near in "(CN|1\\.2|O)=[#\"\\\\a0-9,+]{0,12}") {
            let _ = is_valid_name(&text);
            let _ = is_valid_name(&near);
        }
    }
}
