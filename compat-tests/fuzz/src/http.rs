//! Request heads and chunk lines. A head is bounded, and does not depend on the bytes behind it.

use net::http::head::{self, HEAD_BYTES_MAX};

pub(crate) fn run(input: &[u8]) {
    if let Ok(Some((parsed, len))) = head::parse(input) {
        assert!(len <= HEAD_BYTES_MAX);
        assert!(parsed.path.starts_with('/'));
        assert_eq!(head::parse(&input[..len - 1]), Ok(None));
        assert_eq!(head::parse(&input[..len]), Ok(Some((parsed, len))));
    }
    if let Ok(Some((_, len))) = head::chunk_line(input) {
        assert!(input[..len].ends_with(b"\r\n"));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let texts = [
        "GET /commands/stat?a=%2F+b&c HTTP/1.1\r\nHost: a\r\nAuthorization: digest a:b\r\nConnection: close\r\n\r\n",
        "\r\nPOST http://a/b HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n0\r\n\r\n",
        "PUT /%c3%a9 HTTP/1.0\nContent-Length: 1\nConnection: a, keep-alive\n\nx",
        "OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n",
        "1f ;name=value\r\n",
    ];
    texts.map(Vec::from).into()
}
