//! Tests with a real socket.
#![allow(clippy::unwrap_used)]

use std::sync::atomic::{AtomicUsize, Ordering};

use proptest::prelude::*;

use super::*;

/// Returns a port that has practically no idle timeout, and its address.
fn patient_port(site: Arc<dyn Site>) -> (HttpPort, SocketAddr) {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let idle = Duration::from_hours(1);
    let port = HttpPort::bind(any, Transport::Plain, idle, site).unwrap();
    let address = port.local_addr().unwrap();
    (port, address)
}

/// Echoes the request's method, path and body.
struct Echo;

/// More than the sockets buffer.
const LARGE_BYTES: usize = 32 << 20;

impl Site for Echo {
    fn answer<'a>(
        &'a self,
        request: &'a HttpRequest,
        body: &'a mut Body<'_>,
    ) -> ResponseFuture<'a> {
        Box::pin(async move {
            if request.head.path == "/ignored" {
                return Response::of_status(StatusCode::NOT_FOUND);
            }
            if request.head.path == "/head" {
                let head = &request.head;
                let arguments = std::collections::BTreeMap::from_iter(&head.arguments);
                let text = format!("{arguments:?} {:?}", head.header("cookie"));
                return Response::new(StatusCode::OK, "text/plain", text).with("last_zxid", "0x1");
            }
            if request.head.path == "/large" {
                return Response::new(StatusCode::OK, "text/plain", vec![b'x'; LARGE_BYTES]);
            }
            if request.head.path == "/drained" {
                while let Ok(Some(_)) = body.next().await {}
            }
            let text = match body.whole(100).await {
                Ok(Some(bytes)) => String::from_utf8_lossy_owned(bytes),
                Ok(None) => "too long".to_owned(),
                Err(e) => format!("{:?}", e.kind()),
            };
            let head = &request.head;
            Response::new(
                StatusCode::OK,
                "text/plain",
                format!("{} {} {text}", head.method, head.path),
            )
        })
    }
}

/// Sends the pieces, and returns everything received until the server closes.
async fn talk(pieces: &[impl AsRef<[u8]>]) -> String {
    talk_until(None, pieces).await
}

/// With `silence`, the server must close the connection after that idle timeout. With `None`, the
/// client half-closes.
async fn talk_until(silence: Option<Duration>, pieces: &[impl AsRef<[u8]>]) -> String {
    let idle = silence.unwrap_or(Duration::from_hours(1));
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let port = HttpPort::bind(address, Transport::Plain, idle, Arc::new(Echo)).unwrap();
    let address = port.local_addr().unwrap();
    let server = tokio::spawn(port.run());
    let mut client = TcpStream::connect(address).await.unwrap();
    for piece in pieces {
        client.write_all(piece.as_ref()).await.unwrap();
        tokio::task::yield_now().await;
    }
    if silence.is_none() {
        // The server may have closed the connection already.
        let _ = client.shutdown().await;
    }
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    server.abort();
    answer
}

/// Returns the response bodies.
async fn contents(pieces: &[&str]) -> Vec<String> {
    let answer = talk(pieces).await;
    let mut rest = answer.as_str();
    let mut contents = Vec::new();
    while let Some((head, behind)) = rest.split_once("\r\n\r\n") {
        if head.starts_with("HTTP/1.1 100") {
            contents.push("continue".to_owned());
            rest = behind;
            continue;
        }
        let len = head.split("Content-Length: ").nth(1).unwrap();
        let len: usize = len.lines().next().unwrap().parse().unwrap();
        let (content, next) = behind.split_at(len);
        contents.push(content.to_owned());
        rest = next;
    }
    assert_eq!(rest, "");
    contents
}

#[tokio::test]
async fn head_fields_are_parsed() {
    let query =
        "GET /head?m=1&m=2&a%20b=c+d HTTP/1.1\r\nHost: h\r\nCookie:  a b \r\nCookie: c\r\n\r\n";
    assert_eq!(
        contents(&[query]).await,
        [r#"{"a b": "c d", "m": "1"} Some("a b")"#]
    );
    let then = "GET /then HTTP/1.0\r\n\r\n";
    let absolute =
        "POST http://h:1/x HTTP/1.1\nhost:h\nContent-Length: 2\nConnection: foo, Close\n\nok";
    assert_eq!(
        contents(&[&format!("{absolute}{then}")]).await,
        ["POST /x ok"]
    );
    assert_eq!(contents(&[&then.repeat(2)]).await, ["GET /then "]);
    let keeping = "GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n";
    assert_eq!(contents(&[keeping, then]).await, ["GET / ", "GET /then "]);
    assert_eq!(
        contents(&["\r\nOPTIONS * HTTP/1.0\r\n\r\n"]).await,
        ["OPTIONS / "]
    );
    let upgrade = "GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n";
    assert_eq!(contents(&[upgrade, then]).await, ["GET / ", "GET /then "]);
}

#[tokio::test]
async fn header_values_are_utf8_or_latin1() {
    for value in [&b"caf\xe9"[..], b"caf\xc3\xa9"] {
        let response = talk(&[b"GET /head HTTP/1.0\r\nCookie: ", value, b"\r\n\r\n"]).await;
        assert!(response.ends_with(r#"Some("café")"#), "{response}");
    }
}

#[tokio::test]
async fn target_may_have_unescaped_characters() {
    let odd = r#""<>`{}[]|\^'é"#;
    let query = format!("GET /head?a={odd} HTTP/1.0\r\n\r\n");
    assert_eq!(
        contents(&[&query]).await,
        [format!(r#"{{"a": {odd:?}}} None"#)]
    );
    let path = format!(
        "POST /{odd} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{odd}",
        odd.len()
    );
    assert_eq!(contents(&[&path]).await, [format!("POST /{odd} {odd}")]);
}

#[tokio::test]
async fn header_names_keep_their_case() {
    let response = talk(&["GET /head HTTP/1.0\r\nLAST_ZXID: 1\r\ncontent-length: 0\r\n\r\n"]).await;
    for name in [
        "last_zxid",
        "Content-Type",
        "Content-Length",
        "X-Content-Type-Options",
    ] {
        assert!(response.contains(&format!("\r\n{name}: ")), "{response}");
    }
}

/// Returns the status of the only response.
async fn refusal(request: impl AsRef<[u8]>) -> String {
    let response = talk(&[[request.as_ref(), b"GET /hidden HTTP/1.0\r\n\r\n"].concat()]).await;
    assert_eq!(response.matches("HTTP/1.").count(), 1, "{response}");
    response.split(' ').nth(1).unwrap().to_owned()
}

#[tokio::test]
async fn malformed_heads_are_rejected() {
    for (text, status) in [
        ("GET / HTTP/1.1\r\n\r\n", "400"),
        ("GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", "400"),
        ("GET /\r\n\r\n", "400"),
        ("GET  / HTTP/1.0\r\n\r\n", "400"),
        ("G(T / HTTP/1.0\r\n\r\n", "400"),
        ("GET x HTTP/1.0\r\n\r\n", "400"),
        ("GET /%zz HTTP/1.0\r\n\r\n", "400"),
        ("GET /%00 HTTP/1.0\r\n\r\n", "400"),
        ("GET /%ff HTTP/1.0\r\n\r\n", "400"),
        ("GET / HTTP/1.0\r\nno colon\r\n\r\n", "400"),
        ("GET / HTTP/1.0\r\nname : x\r\n\r\n", "400"),
        ("GET / HTTP/1.0\r\na: b\r\n c\r\n\r\n", "400"),
        ("GET / HTTP/1.0\r\na: b\0\r\n\r\n", "400"),
        (
            "POST / HTTP/1.0\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\n",
            "400",
        ),
        ("POST / HTTP/1.0\r\nContent-Length: +1\r\n\r\n", "400"),
        (
            "POST / HTTP/1.0\r\nContent-Length: 99999999999999999999\r\n\r\n",
            "400",
        ),
        (
            "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
            "400",
        ),
        (
            "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: gzip, chunked\r\n\r\n",
            "501",
        ),
        (
            "POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n",
            "400",
        ),
        ("GET / HTTP/1.0\r\na: b\rc: d\r\n\r\n", "400"),
        ("GET / HTTP/1.0\r\n a: b\r\n\r\n", "400"),
        ("GET / HTTP/2.0\r\n\r\n", "400"),
        ("GET * HTTP/1.0\r\n\r\n", "400"),
        ("CONNECT h:1 HTTP/1.0\r\n\r\n", "400"),
    ] {
        assert_eq!(refusal(text).await, status, "{text:?}");
    }
    let long = format!("GET / HTTP/1.0\r\na: {}", "b".repeat(HEAD_BYTES_MAX));
    assert_eq!(refusal(long).await, "431");
    let many = format!("GET / HTTP/1.0\r\n{}\r\n", "a: b\r\n".repeat(101));
    assert_eq!(refusal(many).await, "431");
    assert_eq!(refusal(b"\xff\xfe\n\n").await, "400");
}

#[tokio::test]
async fn later_request_with_two_lengths_smuggles_nothing() {
    let first = "GET /a HTTP/1.1\r\nHost: h\r\n\r\n";
    for lengths in [
        "Content-Length: 29\r\nTransfer-Encoding: chunked",
        "Transfer-Encoding: chunked\r\nContent-Length: 29",
    ] {
        let all = format!(
            "{first}POST /b HTTP/1.1\r\nHost: h\r\n{lengths}\r\n\r\n0\r\n\r\nGET /hidden HTTP/1.0\r\n\r\n"
        );
        assert_eq!(contents(&[&all]).await, ["GET /a ", "POST /b "]);
    }
}

#[tokio::test]
async fn malformed_and_truncated_bodies_are_errors() {
    let head = "POST /c HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n";
    let long = "1".repeat(300);
    for size in [
        "",
        "-1",
        "x",
        " 1",
        "11111111111111111",
        "2;a\rb",
        &long,
        "1f",
    ] {
        let request = format!("{head}{size}\r\nab\r\n0\r\n\r\n");
        assert_eq!(
            contents(&[&request]).await,
            ["POST /c InvalidData"],
            "{size:?}"
        );
    }
    let short = "POST /c HTTP/1.0\r\nContent-Length: 3\r\n\r\nab";
    assert_eq!(contents(&[short]).await, ["POST /c InvalidData"]);
    let stalled = talk_until(Some(Duration::from_millis(300)), &[short]).await;
    assert!(stalled.ends_with("POST /c TimedOut"), "{stalled}");
}

#[tokio::test]
async fn unwanted_body_gets_a_response_and_ends_the_connection() {
    let head = "POST /ignored HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n";
    for rest in [
        "Expect: 100-continue\r\n\r\n".to_owned(),
        "Connection: close\r\n\r\n".to_owned(),
        format!("\r\n{}", "x".repeat(UNREAD_BYTES_MAX + 1)),
    ] {
        let response = talk_until(Some(Duration::MAX), &[head, &rest]).await;
        assert!(response.starts_with("HTTP/1.1 404"), "{response}");
        assert!(response.contains("Connection: close\r\n"), "{response}");
    }
}

#[tokio::test]
async fn large_response_reaches_a_half_closed_client() {
    let contents = contents(&["GET /large HTTP/1.0\r\n\r\n"]).await;
    assert_eq!(contents[0].len(), LARGE_BYTES);
}

#[tokio::test]
async fn unread_response_times_out() {
    let idle = Duration::from_millis(100);
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let port = HttpPort::bind(any, Transport::Plain, idle, Arc::new(Echo)).unwrap();
    let mut client = TcpStream::connect(port.local_addr().unwrap())
        .await
        .unwrap();
    let server = tokio::spawn(port.run());
    client
        .write_all(b"GET /large HTTP/1.0\r\n\r\n")
        .await
        .unwrap();
    // Writing fails once the server has closed.
    while client.write_all(b"\n").await.is_ok() {
        tokio::time::sleep(idle).await;
    }
    server.abort();
}

proptest! {
    #[test]
    fn arbitrary_input_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), cut in 0..80usize) {
        let good = b"POST /a?b=%41 HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\n";
        let mixed = [&good[..cut.min(good.len())], &bytes, b"\r\n\r\n"].concat();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let response = runtime.block_on(talk(&[mixed]));
        prop_assert!(response.starts_with("HTTP/1."), "{response}");
    }
}

#[test]
fn connection_options_are_a_list_in_any_case() {
    use hyper::Version;
    for (version, options, is_last) in [
        (Version::HTTP_11, "TE, Close", true),
        (Version::HTTP_11, "TE", false),
        (Version::HTTP_10, "TE", true),
        (Version::HTTP_10, "TE, Keep-Alive", false),
    ] {
        let request = hyper::Request::get("/")
            .version(version)
            .header("host", "h");
        let request = request.header("connection", options).body(()).unwrap();
        assert_eq!(Head::of(&request).unwrap().is_last, is_last, "{options}");
    }
}

#[tokio::test]
async fn pipelined_requests_are_served_in_order() {
    let two = "GET /a HTTP/1.1\r\nHost: h\r\n\r\nPOST /b HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nabc";
    assert_eq!(contents(&[two]).await, ["GET /a ", "POST /b abc"]);
    let (first, second) = two.split_at(30);
    assert_eq!(contents(&[first, second]).await, ["GET /a ", "POST /b abc"]);
    let closing = "GET /a HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\nGET /b HTTP/1.0\r\n\r\n";
    assert_eq!(contents(&[closing]).await, ["GET /a "]);
}

#[tokio::test]
async fn chunked_and_unread_bodies() {
    let chunked = "POST /c HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2;x\r\nde\r\n0\r\nT: x\r\n\r\n";
    let then = "GET /d HTTP/1.1\r\nHost: h\r\n\r\n";
    assert_eq!(
        contents(&[chunked, then]).await,
        ["POST /c abcde", "GET /d "]
    );
    let ignored = "POST /ignored HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nabc";
    assert_eq!(
        contents(&[ignored, then]).await,
        ["404 Not Found\n", "GET /d "]
    );
    let bad = "POST /c HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n";
    assert_eq!(contents(&[bad]).await, ["POST /c InvalidData"]);
    let long = format!(
        "POST /c HTTP/1.1\r\nHost: h\r\nContent-Length: 200\r\n\r\n{}",
        "x".repeat(200)
    );
    assert_eq!(contents(&[&long]).await, ["POST /c too long"]);
}

#[tokio::test]
async fn bare_lf_in_chunked_framing_is_rejected() {
    let head = "POST /c HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n";
    for body in [
        "2;x\nab\r\n0\r\n\r\n",
        "2\r\nab\n0\r\n\r\n",
        "0\r\nT: x\n\r\n",
    ] {
        let then = "GET /hidden HTTP/1.1\r\nHost: h\r\n\r\n";
        let answers = contents(&[head, body, then]).await;
        assert_eq!(answers, ["POST /c InvalidData"], "{body:?}");
    }
}

#[tokio::test]
async fn trailers_are_bounded() {
    let head = "POST /c HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n";
    let line = &format!("T: {}\r\n", "x".repeat(95));
    let full = line.repeat(HEAD_BYTES_MAX / line.len());
    assert_eq!(contents(&[head, &full, "\r\n"]).await, ["POST /c "]);
    let then = "\r\nGET /hidden HTTP/1.1\r\nHost: h\r\n\r\n";
    assert_eq!(
        contents(&[head, &full, line, then]).await,
        ["POST /c InvalidData"]
    );
}

#[tokio::test]
async fn responses_have_a_date() {
    for request in ["GET / HTTP/1.0\r\n\r\n", "nonsense\r\n\r\n"] {
        let response = talk(&[request]).await;
        let is_date = |line: &str| line.starts_with("Date: ") && line.ends_with(" GMT");
        assert!(response.lines().any(is_date), "{response}");
    }
}

#[tokio::test]
async fn silent_connections_are_evicted_for_new_ones() {
    let (port, address) = patient_port(Arc::new(Echo));
    let server = tokio::spawn(port.run());
    let mut silent = Vec::new();
    for _ in 0..2 * CONNECTIONS_MAX {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    let mut client = TcpStream::connect(address).await.unwrap();
    let request = b"GET /a HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";
    client.write_all(request).await.unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("GET /a "), "{answer}");
    server.abort();
}

#[tokio::test]
async fn expect_header_gets_100_continue() {
    let head = "POST /e HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n";
    assert_eq!(contents(&[head, "ok"]).await, ["continue", "POST /e ok"]);
}

#[tokio::test]
async fn refused_and_silent_connections_end() {
    assert!(
        talk(&["nonsense\r\n\r\n"])
            .await
            .starts_with("HTTP/1.1 400 Bad Request\r\n")
    );
    assert!(
        talk(&["TRACE / HTTP/1.0\r\n\r\n"])
            .await
            .starts_with("HTTP/1.0 403")
    );
    let silence = Some(Duration::from_millis(300));
    assert_eq!(talk_until(silence, &["GET / HTTP/1.1\r\nHost"]).await, "");
    assert_eq!(talk_until(silence, &[""]).await, "");
    let head = talk(&["HEAD /x HTTP/1.0\r\n\r\n"]).await;
    assert!(
        head.contains("Content-Length: 8\r\n") && head.ends_with("\r\n\r\n"),
        "{head}"
    );
}

/// Responds to each request with a large file.
struct Files(Arc<ConnectionSlots>, File);

const FILE_BYTES: u64 = 1 << 30;

impl Site for Files {
    fn answer<'a>(&'a self, request: &'a HttpRequest, _: &'a mut Body<'_>) -> ResponseFuture<'a> {
        Box::pin(async move {
            let slot = self.0.enter(request.remote.ip()).unwrap();
            Response {
                status: StatusCode::OK,
                headers: Vec::new(),
                content: Content::File(self.1.try_clone().unwrap(), FILE_BYTES, slot),
            }
        })
    }
}

#[tokio::test]
async fn stalled_download_is_aborted_on_eviction() {
    let places = ConnectionSlots::new(1);
    let file = tempfile::tempfile().unwrap();
    file.set_len(FILE_BYTES).unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let site = Arc::new(Files(places.clone(), file));
    let port = HttpPort::bind(address, Transport::Plain, Duration::MAX, site).unwrap();
    let address = port.local_addr().unwrap();
    let server = tokio::spawn(port.run());
    let mut slow = TcpStream::connect(address).await.unwrap();
    slow.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
    slow.readable().await.unwrap();
    let _other = places.enter([10, 0, 0, 1].into()).unwrap();
    let mut piece = vec![0; 1 << 20];
    let mut came = 0;
    while let Ok(len @ 1..) = slow.read(&mut piece).await {
        came += len as u64;
    }
    assert!(came < FILE_BYTES, "all of it came");
    server.abort();
}

/// Never finishes a request, except for liveness probes.
#[derive(Default)]
struct Worker(AtomicUsize);

impl Site for Worker {
    fn answer<'a>(&'a self, request: &'a HttpRequest, _: &'a mut Body<'_>) -> ResponseFuture<'a> {
        Box::pin(async move {
            if !self.is_quick(&request.head) {
                self.0.fetch_add(1, Ordering::Relaxed);
                std::future::pending::<()>().await;
            }
            Response::of_status(StatusCode::OK)
        })
    }

    fn is_quick(&self, head: &Head) -> bool {
        head.path == "/live"
    }
}

#[tokio::test]
async fn liveness_probe_succeeds_under_overload() {
    let site = Arc::new(Worker::default());
    let (port, address) = patient_port(site.clone());
    let server = tokio::spawn(port.run());
    let ask = async move |path: &str| {
        let mut client = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        answer
    };
    let refused = Arc::new(AtomicUsize::new(0));
    for _ in 0..CONNECTIONS_MAX {
        let refused = refused.clone();
        tokio::spawn(async move {
            let answer = ask("/work").await;
            assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
            refused.fetch_add(1, Ordering::Relaxed);
        });
    }
    let come = || site.0.load(Ordering::Relaxed) + refused.load(Ordering::Relaxed);
    while come() < CONNECTIONS_MAX {
        tokio::task::yield_now().await;
    }
    assert!(ask("/live").await.starts_with("HTTP/1.1 200"));
    server.abort();
}

/// Needs many loopback addresses.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn busy_source_does_not_starve_others() {
    let site = Arc::new(Worker::default());
    let (port, address) = patient_port(site.clone());
    let server = tokio::spawn(port.run());
    let is_worked_for = async |source: u8| {
        let begun = || site.0.load(Ordering::Relaxed);
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        let before = begun();
        socket.bind(([127, 0, 0, source], 0).into()).unwrap();
        let mut client = socket.connect(address).await.unwrap();
        client.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
        while begun() == before && client.try_read(&mut [0]).is_err() {
            tokio::task::yield_now().await;
        }
        begun() > before
    };
    while is_worked_for(1).await {}
    assert!(is_worked_for(2).await);
    assert!(!is_worked_for(2).await);
    for source in 3..=CONNECTIONS_MAX as u8 {
        is_worked_for(source).await;
    }
    assert!(site.0.load(Ordering::Relaxed) < CONNECTIONS_MAX);
    server.abort();
}

/// Counts requests.
#[derive(Default)]
struct Counter(AtomicUsize);

impl Site for Counter {
    fn answer<'a>(&'a self, _: &'a HttpRequest, _: &'a mut Body<'_>) -> ResponseFuture<'a> {
        Box::pin(async move {
            self.0.fetch_add(1, Ordering::Relaxed);
            Response::of_status(StatusCode::OK)
        })
    }
}

#[tokio::test]
async fn pipelining_client_yields_between_requests() {
    const REQUESTS: usize = 100;
    let site = Arc::new(Counter::default());
    let (port, address) = patient_port(site.clone());
    let server = tokio::spawn(port.run());
    let mut client = TcpStream::connect(address).await.unwrap();
    let requests = "GET / HTTP/1.1\r\nHost: h\r\n\r\n".repeat(REQUESTS);
    client.write_all(requests.as_bytes()).await.unwrap();
    let answered = || site.0.load(Ordering::Relaxed);
    while answered() < REQUESTS {
        let before = answered();
        tokio::task::yield_now().await;
        assert!(answered() - before <= 1, "{before}, then {}", answered());
    }
    server.abort();
}

/// Whether a request gets a response while all slots are held by connections that send `first`,
/// then `more` forever.
async fn is_answered_beside(first: &str, more: &str) -> bool {
    let (port, address) = patient_port(Arc::new(Echo));
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(port.run());
    let more = more.repeat(4 * PIECE_BYTES / more.len());
    for _ in 0..CONNECTIONS_MAX {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket
            .set_send_buffer_size(16 * PIECE_BYTES as u32)
            .unwrap();
        let (mut input, mut output) = socket.connect(address).await.unwrap().into_split();
        let first = format!("{first}{more}");
        let more = more.clone();
        tasks.spawn(async move {
            output.write_all(first.as_bytes()).await.unwrap();
            while output.write_all(more.as_bytes()).await.is_ok() {}
        });
        input.read_u8().await.unwrap();
    }
    let mut client = TcpStream::connect(address).await.unwrap();
    let mut answer = String::new();
    client.write_all(b"GET /a HTTP/1.0\r\n\r\n").await.is_ok()
        && client.read_to_string(&mut answer).await.is_ok()
        && answer.starts_with("HTTP/1.0 ")
}

#[tokio::test]
async fn endless_requests_do_not_lock_out_others() {
    assert!(is_answered_beside("", "GET / HTTP/1.1\r\nHost: h\r\n\r\n").await);
}

#[tokio::test]
async fn endless_bodies_do_not_lock_out_others() {
    let head =
        "POST /drained HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffff\r\n";
    let first = format!("GET / HTTP/1.1\r\nHost: h\r\n\r\n{head}");
    assert!(is_answered_beside(&first, "x").await);
}

#[tokio::test]
async fn endless_chunk_sizes_do_not_lock_out_others() {
    let head = "POST /drained HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n";
    let first = format!("GET / HTTP/1.1\r\nHost: h\r\n\r\n{head}");
    assert!(is_answered_beside(&first, "0").await);
}

#[tokio::test]
async fn stalled_bodies_do_not_lock_out_others() {
    let (port, address) = patient_port(Arc::new(Echo));
    let server = tokio::spawn(port.run());
    let head = b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n";
    let mut silent = Vec::new();
    for _ in 0..=CONCURRENT_REQUESTS_MAX {
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(head).await.unwrap();
        let mut begin = [0; 12];
        client.read_exact(&mut begin).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&begin), "HTTP/1.1 100");
        silent.push(client);
    }
    server.abort();
}
