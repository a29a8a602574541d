//! `ferrokeeper ensemble leader`: asks any member for a hand-over of leadership, and waits until that member serves
//! under the next leader.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::connect_string::ConnectString;
use client::tls::{ClientTls, Properties};
use client::{Client, Options, State};
use proto::ErrorCode;
use proto::hand_over::{ANY_SERVER, HandOverRequest, HandOverResponse, Refusal};

use crate::{FAILED, LeaderArgs, Stopped, WRONG};

/// For the session, and for the hand-over.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A member refuses handshakes while it changes roles, as after the previous hand-over.
const CONNECT_RETRY: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) fn run(arguments: &LeaderArgs, properties: &Properties) -> Result<(), Stopped> {
    let client = connect(arguments, properties)?;
    let to = arguments.to.unwrap_or(ANY_SERVER);
    let ask = |begins| client.hand_over(HandOverRequest { begins, to });
    let before = ask(true).map_err(explain)?;
    let began = Instant::now();
    let mut now = before;
    loop {
        if let Some(result) = result(arguments.to, before, now) {
            return Ok(writeln!(io::stdout(), "{}", result.map_err(failed)?)?);
        }
        if began.elapsed() > TIMEOUT {
            return Err(explain(ErrorCode::OPERATION_TIMEOUT));
        }
        std::thread::sleep(POLL_INTERVAL);
        match ask(false) {
            Ok(response) => now = response,
            // The member may close its connections at an election. The client reconnects.
            Err(ErrorCode::CONNECTION_LOSS) => {}
            Err(code) => return Err(explain(code)),
        }
    }
}

/// The line to print, or the error. `None` while the hand-over is in progress.
fn result(
    to: Option<i64>,
    before: HandOverResponse,
    now: HandOverResponse,
) -> Option<Result<String, String>> {
    let leader = now.leader;
    if to.map_or(leader != before.leader, |to| leader == to) {
        Some(Ok(format!("server {leader} is the leader")))
    } else if now.refusal != Refusal::NONE {
        Some(Err(format!(
            "server {leader} remains the leader: {}",
            now.refusal
        )))
    } else if now.epoch > before.epoch {
        let text =
            format!("an election took place instead, and server {leader} has won: try again");
        Some(Err(text))
    } else {
        None
    }
}

fn connect(arguments: &LeaderArgs, properties: &Properties) -> Result<Client, Stopped> {
    let wrong = |text| Stopped {
        text,
        exit_code: WRONG,
    };
    let sasl = client::sasl::settings(properties).map_err(wrong)?;
    if let Some(remark) = &sasl.remark {
        writeln!(io::stderr(), "{remark}")?;
    }
    let options = Options {
        servers: ConnectString::parse(&arguments.server).map_err(wrong)?,
        session_timeout: TIMEOUT,
        read_only: false,
        tls: ClientTls::new(properties).map_err(wrong)?,
        login: sasl.login,
    };
    let client = Client::begin(options, Arc::new(drop))?;
    if let Some((scheme, credentials)) = &arguments.auth {
        client.add_auth(scheme, credentials.as_bytes());
    }
    // A read is the first request, because a request for a hand-over cannot be repeated after a lost connection.
    let began = Instant::now();
    while client.exists("/", false).is_err() && client.state() == State::Connecting {
        if began.elapsed() > CONNECT_RETRY {
            let why = client.last_failure().unwrap_or_default();
            return Err(failed(format!(
                "cannot connect to {}: {why}",
                arguments.server
            )));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(client)
}

fn explain(code: ErrorCode) -> Stopped {
    failed(match code {
        ErrorCode::NO_AUTH => "a hand-over needs the right to write /zookeeper/config, like a reconfiguration: \
                               add --auth digest:super:PASSWORD, and see `ferrokeeper help security`"
            .to_owned(),
        ErrorCode::AUTH_FAILED => "the server rejected the credentials".to_owned(),
        ErrorCode::UNIMPLEMENTED => {
            "the server is standalone, or is a Java server: ask a Ferrokeeper member of an ensemble".to_owned()
        }
        code => format!("the result is unknown ({code}): `ferrokeeper status` shows which server leads"),
    })
}

fn failed(text: String) -> Stopped {
    Stopped {
        text,
        exit_code: FAILED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn success_needs_the_wanted_leader() {
        let under = |leader, epoch| HandOverResponse {
            leader,
            epoch,
            refusal: Refusal::NONE,
        };
        let is_ok = |to, now| result(to, under(3, 7), now).map(|result| result.is_ok());
        assert_eq!(is_ok(Some(3), under(3, 7)), Some(true));
        assert_eq!(is_ok(Some(1), under(3, 7)), None);
        assert_eq!(is_ok(Some(1), under(1, 8)), Some(true));
        assert_eq!(is_ok(Some(1), under(2, 8)), Some(false));
        assert_eq!(is_ok(None, under(3, 7)), None);
        assert_eq!(is_ok(None, under(2, 8)), Some(true));
        assert_eq!(is_ok(None, under(3, 8)), Some(false));
    }
}
