//! Parses an HTTP request head into fields, or into an error status. No socket, no clock.

use std::collections::HashMap;

/// The same limit as Jetty's.
pub const HEAD_BYTES_MAX: usize = 8 << 10;
const HEADERS_MAX: usize = 100;

/// The HTTP status with which a request is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refused(pub u16);

const BAD_REQUEST: Refused = Refused(400);
const TOO_LARGE: Refused = Refused(431);
const NOT_IMPLEMENTED: Refused = Refused(501);
const VERSION: Refused = Refused(505);

#[derive(Debug, PartialEq, Eq)]
pub struct Head {
    pub method: String,
    /// Percent-decoded. Begins with a slash.
    pub path: String,
    /// Query parameters. If one is repeated, the first value wins.
    pub arguments: HashMap<String, String>,
    /// The raw query string.
    pub query: String,
    /// In request order, with lowercase names.
    headers: Vec<(String, String)>,
    pub framing: Framing,
    /// The client waits for `100 Continue` before it sends the body.
    pub expects_continue: bool,
    pub keeps_alive: bool,
}

/// How the end of a body is marked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    Length(u64),
    Chunked,
}

impl Head {
    /// The first header with this name. `name` must be lowercase.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }

    /// The last header with this name: a proxy appends its own after the client's.
    pub fn last_header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().rfind(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }
}

/// Returns the head and its length in bytes, or `None` if the head is incomplete.
pub fn parse(bytes: &[u8]) -> Result<Option<(Head, usize)>, Refused> {
    let mut fields = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut fields);
    let len = match request.parse(&bytes[..bytes.len().min(HEAD_BYTES_MAX)]) {
        Ok(httparse::Status::Complete(len)) => len,
        Ok(httparse::Status::Partial) if bytes.len() <= HEAD_BYTES_MAX => return Ok(None),
        Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
            return Err(TOO_LARGE);
        }
        Err(httparse::Error::Version) => return Err(VERSION),
        Err(_) => return Err(BAD_REQUEST),
    };
    let (Some(method), Some(target), Some(minor)) = (request.method, request.path, request.version)
    else {
        return Err(BAD_REQUEST);
    };
    let target = origin_form(method, target)?;
    let headers: Vec<_> = request.headers.iter().map(header).collect();
    let values = |name: &str| {
        let all = headers.iter().filter(move |(other, _)| other == name);
        all.map(|(_, value)| value.to_ascii_lowercase())
            .collect::<Vec<_>>()
    };
    let encodings = values("transfer-encoding");
    let lengths = values("content-length");
    let framing = framing(&encodings, &lengths, minor)?;
    if minor >= 1 && values("host").len() != 1 {
        return Err(BAD_REQUEST);
    }
    let connection = values("connection").join(",");
    let mut options = connection.split(',').map(str::trim);
    let keeps_alive = match minor {
        0 => options.any(|option| option == "keep-alive"),
        _ => !options.any(|option| option == "close"),
    };
    let expects_continue = values("expect").iter().any(|value| value == "100-continue");
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let path = decode(path, false).ok_or(BAD_REQUEST)?;
    let head = Head {
        method: method.to_owned(),
        path,
        arguments: arguments(query).ok_or(BAD_REQUEST)?,
        query: query.to_owned(),
        headers,
        framing,
        expects_continue: expects_continue && minor >= 1,
        keeps_alive,
    };
    Ok(Some((head, len)))
}

/// Returns the target without its scheme and host.
fn origin_form<'a>(method: &str, target: &'a str) -> Result<&'a str, Refused> {
    let without_host = ["http://", "https://"].iter().find_map(|scheme| {
        let rest = target.strip_prefix(scheme)?;
        Some(rest.find(['/', '?']).map_or("/", |at| &rest[at..]))
    });
    let target = without_host.unwrap_or(target);
    match target {
        "*" if method == "OPTIONS" => Ok("/"),
        _ if target.starts_with('/') => Ok(target),
        _ => Err(BAD_REQUEST),
    }
}

/// A value that is not UTF-8 is read as Latin-1: browsers also send the cookies of other programs on the same host.
fn header(field: &httparse::Header<'_>) -> (String, String) {
    let latin1 = |_| field.value.iter().copied().map(char::from).collect();
    let value = str::from_utf8(field.value).map_or_else(latin1, str::to_owned);
    (field.name.to_ascii_lowercase(), value)
}

/// Rejects any ambiguous framing.
fn framing(encodings: &[String], lengths: &[String], minor: u8) -> Result<Framing, Refused> {
    match (encodings, lengths) {
        // An HTTP/1.0 proxy forwards transfer encodings that it does not understand.
        ([_, ..], _) if minor == 0 => Err(BAD_REQUEST),
        ([], []) => Ok(Framing::Length(0)),
        ([], [length]) if length.bytes().all(|b| b.is_ascii_digit()) => {
            length.parse().map(Framing::Length).map_err(|_| BAD_REQUEST)
        }
        ([encoding], []) if encoding.eq_ignore_ascii_case("chunked") => Ok(Framing::Chunked),
        ([_, ..], []) => Err(NOT_IMPLEMENTED),
        _ => Err(BAD_REQUEST),
    }
}

/// Percent-decodes `text`. In a query, `+` is a space.
pub fn decode(text: &str, is_query: bool) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let mut digit = || char::from(rest.next()?).to_digit(16);
                (digit()? * 16 + digit()?) as u8
            }
            b'+' if is_query => b' ',
            other => other,
        });
    }
    String::from_utf8(bytes).ok().filter(|t| !t.contains('\0'))
}

fn arguments(query: &str) -> Option<HashMap<String, String>> {
    let mut arguments = HashMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decode(name, true)?;
        let value = decode(value, true)?;
        arguments.entry(name).or_insert(value);
    }
    Some(arguments)
}

/// Parses a chunk-size line. Returns the chunk's length and the line's length, or `None` if the line is incomplete.
///
/// `httparse::parse_chunk_size` is too lenient: it accepts an empty size, and a bare LF in an extension.
pub fn chunk_line(bytes: &[u8]) -> Result<Option<(u64, usize)>, Refused> {
    const LINE_BYTES_MAX: usize = 256;
    let Some((line, len)) = crlf_line(bytes, LINE_BYTES_MAX)? else {
        return Ok(None);
    };
    let line = std::str::from_utf8(line).map_err(|_| BAD_REQUEST)?;
    let digits = line.split(';').next().unwrap_or_default();
    let digits = digits.trim_end_matches([' ', '\t']);
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Err(BAD_REQUEST);
    }
    let chunk = u64::from_str_radix(digits, 16).map_err(|_| BAD_REQUEST)?;
    Ok(Some((chunk, len)))
}

/// Parses a line between chunks. Returns the line and its length including the CRLF, or `None` if the line is
/// incomplete. A bare CR or LF is an error: only some implementations accept a bare LF, so a proxy and this server
/// could see different requests.
pub(crate) fn crlf_line(bytes: &[u8], bytes_max: usize) -> Result<Option<(&[u8], usize)>, Refused> {
    let end = bytes.iter().position(|b| matches!(b, b'\r' | b'\n'));
    match end.map_or(&[][..], |end| &bytes[end..]) {
        _ if end.unwrap_or(bytes.len()) > bytes_max => Err(BAD_REQUEST),
        [] | [b'\r'] => Ok(None),
        [b'\r', b'\n', ..] => Ok(end.map(|end| (&bytes[..end], end + 2))),
        _ => Err(BAD_REQUEST),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    fn head(text: &str) -> Head {
        let (head, len) = parse(text.as_bytes()).unwrap().unwrap();
        assert_eq!(len, text.len());
        head
    }

    #[test]
    fn head_fields_are_parsed() {
        let one = head(
            "GET /commands/stmk?traceMask=1&traceMask=2&a%20b=c+d HTTP/1.1\r\nHost: h\r\nAuthorization:  digest a:b \r\n\r\n",
        );
        assert_eq!((&*one.method, &*one.path), ("GET", "/commands/stmk"));
        assert_eq!(one.arguments["traceMask"], "1");
        assert_eq!(one.arguments["a b"], "c d");
        assert_eq!(one.header("authorization"), Some("digest a:b"));
        assert_eq!(one.framing, Framing::Length(0));
        assert!(one.keeps_alive && !one.expects_continue);

        let post = head(
            "POST http://h:1/x HTTP/1.1\nhost:h\nContent-Length: 12\nExpect: 100-continue\nConnection: foo, Close\n\n",
        );
        assert_eq!((&*post.path, post.framing), ("/x", Framing::Length(12)));
        assert!(post.expects_continue && !post.keeps_alive);
        assert!(!head("GET / HTTP/1.0\r\n\r\n").keeps_alive);
        assert!(head("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n").keeps_alive);
        assert_eq!(head("\r\nOPTIONS * HTTP/1.0\r\n\r\n").path, "/");
    }

    #[test]
    fn header_values_are_utf8_or_latin1() {
        let bytes = b"GET / HTTP/1.0\r\nCookie: caf\xe9\r\nOther: caf\xc3\xa9\r\n\r\n";
        let (head, _) = parse(bytes).unwrap().unwrap();
        assert_eq!(head.header("cookie"), Some("café"));
        assert_eq!(head.header("other"), Some("café"));
    }

    #[test]
    fn malformed_heads_are_rejected() {
        for (text, status) in [
            ("GET / HTTP/1.1\r\n\r\n", 400),
            ("GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", 400),
            ("GET /\r\n\r\n", 400),
            ("GET  / HTTP/1.0\r\n\r\n", 400),
            ("G(T / HTTP/1.0\r\n\r\n", 400),
            ("GET x HTTP/1.0\r\n\r\n", 400),
            ("GET /%zz HTTP/1.0\r\n\r\n", 400),
            ("GET /%00 HTTP/1.0\r\n\r\n", 400),
            ("GET /%ff HTTP/1.0\r\n\r\n", 400),
            ("GET / HTTP/1.0\r\nno colon\r\n\r\n", 400),
            ("GET / HTTP/1.0\r\nname : x\r\n\r\n", 400),
            ("GET / HTTP/1.0\r\na: b\r\n c\r\n\r\n", 400),
            ("GET / HTTP/1.0\r\na: b\0\r\n\r\n", 400),
            (
                "POST / HTTP/1.0\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\n",
                400,
            ),
            ("POST / HTTP/1.0\r\nContent-Length: +1\r\n\r\n", 400),
            (
                "POST / HTTP/1.0\r\nContent-Length: 99999999999999999999\r\n\r\n",
                400,
            ),
            (
                "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
                400,
            ),
            (
                "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: gzip, chunked\r\n\r\n",
                501,
            ),
            ("POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n", 400),
            ("GET / HTTP/1.0\r\na: b\rc: d\r\n\r\n", 400),
            ("GET / HTTP/1.0\r\n a: b\r\n\r\n", 400),
            ("PRI * HTTP/2.0\r\n\r\n", 505),
        ] {
            assert_eq!(parse(text.as_bytes()), Err(Refused(status)), "{text:?}");
        }
        let long = format!("GET / HTTP/1.0\r\na: {}", "b".repeat(HEAD_BYTES_MAX));
        assert_eq!(parse(long.as_bytes()), Err(Refused(431)));
        let many = format!(
            "GET / HTTP/1.0\r\n{}\r\n",
            "a: b\r\n".repeat(HEADERS_MAX + 1)
        );
        assert_eq!(parse(many.as_bytes()), Err(Refused(431)));
        assert_eq!(parse(b"\xff\xfe\n\n"), Err(Refused(400)));
    }

    #[test]
    fn chunks() {
        assert_eq!(chunk_line(b"1f;a=b\r\nrest"), Ok(Some((31, 8))));
        assert_eq!(chunk_line(b"0 ;a\r\n"), Ok(Some((0, 6))));
        assert_eq!(chunk_line(b"1f"), Ok(None));
        assert_eq!(chunk_line(b"1f\r"), Ok(None));
        for bad in [
            &b"\r\n"[..],
            b"-1\r\n",
            b"x\r\n",
            b" 1\r\n",
            b"11111111111111111\r\n",
            b"0\n",
            b"2;a\nxx\r\n",
            b"2;a\rb\r\n",
        ] {
            assert_eq!(chunk_line(bad), Err(Refused(400)), "{bad:?}");
        }
        assert_eq!(chunk_line(&[b'1'; 300]), Err(Refused(400)));
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), cut in 0..80usize) {
            let _ = parse(&bytes);
            let _ = chunk_line(&bytes);
            let good = b"POST /a?b=c HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\n";
            let mut mixed = good[..cut.min(good.len())].to_vec();
            mixed.extend(bytes);
            mixed.extend(b"\r\n\r\n");
            let _ = parse(&mixed);
        }

        #[test]
        fn partial_head_is_incomplete(cut in 1..50usize) {
            let text = b"GET /a HTTP/1.1\r\nHost: h\r\nAuthorization: x\r\n\r\n";
            let cut = cut.min(text.len() - 1);
            prop_assert_eq!(parse(&text[..cut]), Ok(None));
        }
    }
}
