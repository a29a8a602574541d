//! Sends four-letter commands to a server. Also uses them to diagnose why a server accepts
//! connections but grants no session.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use proto::four_letter::{Command, NOT_SERVING};
use rustls::{AlertDescription, CertificateError};

use crate::tls::ClientTls;

/// Timeout for connecting, and for each read and write.
const LIMIT: Duration = Duration::from_secs(5);
/// Enough for `cons` with 100,000 connections.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;

/// The start of the TLS alert that a TLS-only port sends in response to plaintext.
pub const TLS_ALERT: [u8; 2] = [0x15, 0x03];

const NO_QUORUM: &str = "the server is running but has no quorum: start more members. If they are already running, the \
                         server's log lists the unreachable ones";
const WANTS_TLS: &str = "the server requires TLS on this port: add --tls or --cacert FILE";
const KNOWS_NO_TLS: &str = "the server does not use TLS on this port: leave out --tls, --cacert, --cert, their \
                            variables, and -Dzookeeper.client.secure=true";
const WANTS_CERTIFICATE: &str = "the server requires a client certificate: add --cert FILE";
const TRUSTS_NO_CLIENT: &str = "the server does not trust the client's certificate: pass --cert or \
                                zookeeper.ssl.keyStore with one whose CA is in the server's ssl.trustStore";
const IS_NOT_TRUSTED: &str = "the client does not trust the server's certificate: --cacert or \
                              zookeeper.ssl.trustStore must contain its CA";

/// Sends a four-letter command and returns the response.
pub fn ask(address: (&str, u16), tls: Option<&ClientTls>, command: Command) -> io::Result<String> {
    send(address, tls, command.encode())
}

/// Like [`ask`], for a command that a user has typed, which need not be a [`Command`].
pub fn send(address: (&str, u16), tls: Option<&ClientTls>, word: &[u8]) -> io::Result<String> {
    let Some(tls) = tls else {
        let answer = ask_for_bytes(address, word)?;
        return String::from_utf8(answer).map_err(|_| io::ErrorKind::InvalidData.into());
    };

    let mut stream = tls.blocking(dial(address)?, address.0)?;
    stream.write_all(word)?;

    let mut answer = String::new();
    // Some servers close without a TLS close_notify. The response is still complete.
    match stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut answer) {
        Err(e) if answer.is_empty() => Err(e),
        _ => Ok(answer),
    }
}

fn ask_for_bytes(address: (&str, u16), word: &[u8]) -> io::Result<Vec<u8>> {
    let stream = dial(address)?;
    (&stream).write_all(word)?;
    stream.shutdown(std::net::Shutdown::Write)?;
    let mut answer = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut answer)?;
    Ok(answer)
}

/// Opens a connection with connect, read and write timeouts.
pub fn dial(address: (&str, u16)) -> io::Result<TcpStream> {
    let mut failed = io::ErrorKind::AddrNotAvailable.into();
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, LIMIT) {
            Ok(stream) => {
                stream.set_read_timeout(Some(LIMIT))?;
                stream.set_write_timeout(Some(LIMIT))?;
                return Ok(stream);
            }
            Err(e) => failed = e,
        }
    }
    Err(failed)
}

/// Whether the error means that a server accepted the connection, and then closed it, sent nothing,
/// or sent garbage.
pub fn reached_server(error: &io::Error) -> bool {
    use io::ErrorKind::*;
    matches!(
        error.kind(),
        BrokenPipe | ConnectionReset | InvalidData | Other | UnexpectedEof | WouldBlock
    )
}

/// Advice for the user if the error was caused by a certificate.
pub fn remedy(error: &io::Error) -> Option<&'static str> {
    use rustls::Error::{AlertReceived, InvalidCertificate};
    match error.get_ref()?.downcast_ref()? {
        AlertReceived(AlertDescription::CertificateRequired) => Some(WANTS_CERTIFICATE),
        AlertReceived(AlertDescription::UnknownCA) => Some(TRUSTS_NO_CLIENT),
        InvalidCertificate(CertificateError::UnknownIssuer) => Some(IS_NOT_TRUSTED),
        _ => None,
    }
}

/// Explains why a server accepted the connection but granted no session, and what to do about it.
/// Returns `None` if the cause is unknown. `by_tls` is whether the failed attempt used TLS.
pub fn diagnose(address: (&str, u16), by_tls: bool) -> Option<String> {
    let answer = ask_for_bytes(address, Command::Srvr.encode()).ok()?;
    if answer.starts_with(&TLS_ALERT) {
        return (!by_tls).then(|| WANTS_TLS.to_owned());
    }
    if by_tls {
        return (!answer.is_empty()).then(|| KNOWS_NO_TLS.to_owned());
    }

    let is_out = answer.starts_with(NOT_SERVING.as_bytes());
    is_out.then(|| outage(&ask(address, None, Command::Alrm).unwrap_or_default()).to_owned())
}

/// Why a server is not serving, from its response to `alrm`. Java does not know that command.
pub fn outage(alarms: &str) -> &str {
    let mut lines = alarms.lines();
    let reason = lines.find_map(|line| line.strip_prefix("Not serving: "));
    reason.unwrap_or(if alarms.starts_with("Alarms: ") {
        "the server is only just beginning to serve: try again"
    } else {
        NO_QUORUM
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The diagnosis for a server that sends this response.
    fn made_of(answer: &'static [u8], by_tls: bool) -> Option<String> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.read_to_end(&mut Vec::new()).unwrap();
            stream.write_all(answer).unwrap();
        });
        let made = diagnose(("127.0.0.1", port), by_tls);
        server.join().unwrap();
        made
    }

    #[test]
    fn certificates_have_a_remedy() {
        let of = |error: rustls::Error| remedy(&io::Error::new(io::ErrorKind::InvalidData, error));
        let of_alert = |alert| of(rustls::Error::AlertReceived(alert));
        assert_eq!(
            of_alert(AlertDescription::CertificateRequired),
            Some(WANTS_CERTIFICATE)
        );
        assert_eq!(
            of_alert(AlertDescription::UnknownCA),
            Some(TRUSTS_NO_CLIENT)
        );
        assert_eq!(
            of(CertificateError::UnknownIssuer.into()),
            Some(IS_NOT_TRUSTED)
        );
        assert_eq!(of(rustls::Error::DecryptError), None);
        assert_eq!(remedy(&io::ErrorKind::ConnectionReset.into()), None);
    }

    #[test]
    fn srvr_response_identifies_the_problem() {
        let alert = b"\x15\x03\x03\x00\x02\x02\x32";
        let serving = b"Zookeeper version: 3.9.5\nMode: standalone\n";
        assert_eq!(made_of(alert, false).as_deref(), Some(WANTS_TLS));
        assert_eq!(made_of(alert, true), None);
        assert_eq!(made_of(serving, true).as_deref(), Some(KNOWS_NO_TLS));
        assert_eq!(made_of(serving, false), None);
        assert_eq!(
            made_of(NOT_SERVING.as_bytes(), false).as_deref(),
            Some(NO_QUORUM)
        );
        assert_eq!(made_of(b"", false), None);
    }
}
