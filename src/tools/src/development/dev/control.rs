//! Both ends of the control port: a POST whose body is an [`Action`] and its argument.
//!
//! Any web page can make a browser send a POST to the loopback. So the URL contains a secret, which
//! also keeps other users out, and a request with a browser's `Origin` header is refused.

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use net::http::{
    Body, HttpPort, HttpRequest, Method, Response, ResponseFuture, Site, StatusCode, Transport,
};

use super::narration::narrate;
use super::supervisor::{Action, Supervisor};
use crate::common::error::{Error, Result, WRONG, bail};
use crate::common::output::{Output, print_line};
use crate::common::password::random_password;

const IDLE_TIMEOUT: Duration = Duration::from_hours(1);
const BODY_BYTES_MAX: usize = 64 << 10;
const TEXT: &str = "text/plain;charset=utf-8";

struct Control {
    secret_path: String,
    supervisor: Arc<Supervisor>,
}

/// Returns the port and its URL.
pub(super) fn bind(supervisor: Arc<Supervisor>) -> Result<(HttpPort, String)> {
    let site = Arc::new(Control {
        secret_path: format!("/{}", random_password()?),
        supervisor,
    });
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let port = HttpPort::bind(address, Transport::Plain, IDLE_TIMEOUT, site.clone())?;
    let url = format!("http://{}{}", port.local_addr()?, site.secret_path);
    Ok((port, url))
}

impl Site for Control {
    fn answer<'a>(
        &'a self,
        request: &'a HttpRequest,
        body: &'a mut Body<'_>,
    ) -> ResponseFuture<'a> {
        Box::pin(async move {
            let head = &request.head;
            if head.path != self.secret_path || head.header("origin").is_some() {
                return plain(
                    StatusCode::FORBIDDEN,
                    "use the whole control URL, and no browser",
                );
            }
            if head.method != Method::POST {
                return Response::not_allowed("POST");
            }

            let Ok(Some(line)) = body.whole(BODY_BYTES_MAX).await else {
                return Response::of_status(StatusCode::PAYLOAD_TOO_LARGE);
            };
            let line = String::from_utf8_lossy(&line);
            let line = line.trim_end_matches(['\r', '\n']);
            let (action, argument) = line.split_once(' ').unwrap_or((line, ""));
            let Ok(action) = Action::from_str(action, false) else {
                return plain(
                    StatusCode::BAD_REQUEST,
                    "the body is no action: see `ferrokeeper dev --help`",
                );
            };

            let outcome = self.supervisor.execute(action, argument).await;
            match &outcome {
                Ok(_) if action == Action::Status => {}
                Ok((text, _)) => narrate(text.lines().next().unwrap_or_default()),
                Err(error) => narrate(format!("`{}` failed: {error}", line.trim_end())),
            }

            match outcome {
                Ok((text, _)) if head.header("accept") == Some(TEXT) => {
                    plain(StatusCode::OK, &text)
                }
                Ok((_, json)) => {
                    Response::new(StatusCode::OK, "application/json", format!("{json}\n"))
                }
                Err(error) if error.exit_code() == WRONG => {
                    plain(StatusCode::BAD_REQUEST, &error.to_string())
                }
                Err(error) => plain(StatusCode::CONFLICT, &error.to_string()),
            }
        })
    }
}

fn plain(status: StatusCode, text: &str) -> Response {
    Response::new(status, TEXT, format!("{text}\n"))
}

/// Has the `dev` at `url` execute the action, and prints the outcome.
pub(super) fn send(url: &str, action: Action, argument: &str, output: Output) -> Result<()> {
    let parts = url.trim_start_matches("http://").split_once('/');
    let expected = "--control and FERROKEEPER_DEV take the URL that `ferrokeeper dev` printed";
    let (address, secret) = parts.ok_or_else(|| Error::wrong(expected))?;

    let accept = if output.is_json() { "*/*" } else { TEXT };
    let action = action.to_possible_value().unwrap_or_default();
    let line = format!("{} {argument}", action.get_name());
    let request = format!(
        "POST /{secret} HTTP/1.0\r\nAccept: {accept}\r\nContent-Length: {}\r\n\r\n{line}",
        line.len()
    );

    let response = exchange(address, &request)
        .map_err(|e| format!("no `dev` responds at {address}: {e}. {expected}"))?;
    match response.trim_end().split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.0 200") => print_line(body),
        Some((head, body)) if head.starts_with("HTTP/1.0 400") => Err(Error::wrong(body)),
        Some((_, body)) => bail!("{body}"),
        None => bail!("the `dev` at {address} has ended"),
    }
}

fn exchange(address: &str, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(request.as_bytes())?;
    io::read_to_string(stream)
}
