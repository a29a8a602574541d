//! Validates and decodes a request head that hyper has parsed. No socket, no clock.

use std::collections::HashMap;

use hyper::header::{CONNECTION, HOST, HeaderValue, TRANSFER_ENCODING};
use hyper::{HeaderMap, Method, StatusCode, Version};

/// The request line and the headers of a request.
pub struct Head {
    pub method: Method,
    /// Percent-decoded. Begins with a slash.
    pub path: String,
    /// Query parameters. If one is repeated, the first value wins.
    pub arguments: HashMap<String, String>,
    /// The raw query string.
    pub query: String,
    pub headers: HeaderMap<String>,
    /// No request follows, so the response need not wait for an unread body.
    pub(super) is_last: bool,
}

impl Head {
    /// Validates and decodes the head of `request`. Fails with the status that refuses the request.
    pub fn of<B>(request: &hyper::Request<B>) -> Result<Head, StatusCode> {
        let headers = request.headers();
        // Hyper only checks that the last encoding is `chunked`.
        let mut encodings = headers.get_all(TRANSFER_ENCODING).iter();
        if encodings.any(|encoding| !text(encoding).eq_ignore_ascii_case("chunked")) {
            return Err(StatusCode::NOT_IMPLEMENTED);
        }

        let is_http_10 = request.version() == Version::HTTP_10;
        if !is_http_10 && headers.get_all(HOST).iter().count() != 1 {
            return Err(StatusCode::BAD_REQUEST);
        }

        let path = match request.uri().path() {
            "*" if request.method() == Method::OPTIONS => "/",
            path if path.starts_with('/') => path,
            _ => return Err(StatusCode::BAD_REQUEST),
        };
        let query = request.uri().query().unwrap_or_default();

        let texts = headers
            .iter()
            .map(|(name, value)| (name.clone(), text(value)));
        let has_option = |option: &str| {
            let mut lists = headers.get_all(CONNECTION).iter().map(text);
            lists.any(|list| {
                list.split(',')
                    .any(|one| one.trim().eq_ignore_ascii_case(option))
            })
        };

        Ok(Head {
            method: request.method().clone(),
            path: decode(path, UrlPart::Path).ok_or(StatusCode::BAD_REQUEST)?,
            arguments: arguments(query).ok_or(StatusCode::BAD_REQUEST)?,
            query: query.to_owned(),
            headers: texts.collect(),
            is_last: has_option("close") || (is_http_10 && !has_option("keep-alive")),
        })
    }

    /// Whether the method is GET, or HEAD, which a site handles in the same way.
    pub fn is_get(&self) -> bool {
        matches!(self.method, Method::GET | Method::HEAD)
    }

    /// The first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }
}

/// Decodes a header's value. A value that is not UTF-8 is read as Latin-1: browsers also send the
/// cookies of other programs on the same host.
fn text(value: &HeaderValue) -> String {
    let bytes = value.as_bytes();
    let latin1 = |_| bytes.iter().copied().map(char::from).collect();
    str::from_utf8(bytes).map_or_else(latin1, str::to_owned)
}

/// The part of a URL that a text comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UrlPart {
    Path,
    Query,
}

/// Percent-decodes `text`. In a query, `+` is a space. Returns `None` for a malformed escape, and
/// if the result is not UTF-8 or contains NUL.
pub fn decode(text: &str, part: UrlPart) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let mut digit = || char::from(rest.next()?).to_digit(16);
                (digit()? * 16 + digit()?) as u8
            }
            b'+' if part == UrlPart::Query => b' ',
            other => other,
        });
    }

    String::from_utf8(bytes).ok().filter(|t| !t.contains('\0'))
}

fn arguments(query: &str) -> Option<HashMap<String, String>> {
    let mut arguments = HashMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decode(name, UrlPart::Query)?;
        let value = decode(value, UrlPart::Query)?;
        arguments.entry(name).or_insert(value);
    }
    Some(arguments)
}

/// Rewrites the first bytes of a connection so that hyper treats the first request as Jetty does.
/// Only hyper knows where later requests begin, so those get hyper's own treatment.
///
/// - A head that gives the body's length twice is refused. Hyper ignores a `Content-Length` beside
///   a `Transfer-Encoding`, and closes the connection after the response, as RFC 9112 allows.
/// - The request line may contain quotes and angle brackets, which `curl` sends as typed. Hyper
///   refuses them.
pub(super) fn rewrite_like_jetty(input: &[u8]) -> Vec<u8> {
    const MALFORMED: &[u8] = b"\0";

    let text = String::from_utf8_lossy(input).to_ascii_lowercase();
    let head = text.lines().take_while(|line| !line.is_empty());
    let lengths = head.filter(|line| {
        line.starts_with("content-length:") || line.starts_with("transfer-encoding:")
    });
    if lengths.count() > 1 {
        return MALFORMED.to_vec();
    }

    let mut output = Vec::new();
    let mut is_request_line = true;
    for &byte in input {
        is_request_line &= byte != b'\n';
        if is_request_line && b"\"`<>".contains(&byte) {
            output.extend(format!("%{byte:X}").bytes());
        } else {
            output.push(byte);
        }
    }
    output
}
