//! Administrative requests in a client's session, which work where the AdminServer is local or off.
//! A Ferrokeeper extension: Java responds with UNIMPLEMENTED, and closes the connection.
//!
//! A request is an [`AdminCommand`], followed by the command's own body. A response is a boolean,
//! followed by the command's own body if the boolean is set, and by the reason for a refusal
//! otherwise.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ErrorCode;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AdminCommand(pub i32);

impl AdminCommand {
    /// Runs an `admin::diagnoses::query::Query`. The request and the response are JSON.
    pub const QUERY: AdminCommand = AdminCommand(1);
    /// Reads or sets the log level, with [`LogLevelRequest`] and [`LogLevelResponse`].
    pub const LOG_LEVEL: AdminCommand = AdminCommand(2);
    /// Drains a member, or ends the drain, with the records of [`crate::additions::drain`].
    pub const DRAIN: AdminCommand = AdminCommand(3);
    pub const BACKUP: AdminCommand = AdminCommand(4);
    /// Reads the settings. No body. The response is a zoo.cfg with the values in force, without
    /// secrets.
    pub const SETTINGS: AdminCommand = AdminCommand(5);
    /// Closes connections so that their clients move to other members, with
    /// [`crate::additions::drain::RebalanceRequest`] and its response.
    pub const REBALANCE: AdminCommand = AdminCommand(9);
    /// Revokes the session in the body. The response is its timeout in milliseconds, or -1 if the
    /// leader knows no such session.
    pub const REVOKE_SESSION: AdminCommand = AdminCommand(20);
    /// Disconnects the session in the body. The response is whether this member had its connection,
    /// or has ended it as a local session.
    pub const DISCONNECT_SESSION: AdminCommand = AdminCommand(21);
    /// Closes the revoked session in the body. The response is empty.
    pub const CLOSE_SESSION: AdminCommand = AdminCommand(22);
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// The server's explanation, for the operator.
    Refused(String),
    Code(ErrorCode),
}

impl From<jute::Error> for AdminError {
    fn from(_: jute::Error) -> AdminError {
        AdminError::Code(ErrorCode::MARSHALLING_ERROR)
    }
}

impl fmt::Display for AdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AdminError::Refused(why) => base::escape::one_line(f, why),
            AdminError::Code(ErrorCode::NO_AUTH) => f.write_str(
                "this command needs all permissions on the root znode. If you gave a password, it is wrong, or the user \
                 lacks them. Otherwise add --auth digest:super:PASSWORD. See `ferrokeeper help security`",
            ),
            AdminError::Code(ErrorCode::AUTH_FAILED) => {
                f.write_str("the server rejected the credentials")
            }
            AdminError::Code(ErrorCode::UNIMPLEMENTED) => f.write_str(
                "the server does not know this command: Java servers and older versions do not",
            ),
            AdminError::Code(ErrorCode::CONNECTION_LOSS) => {
                f.write_str("the connection was lost before the server responded")
            }
            AdminError::Code(code) => write!(f, "the request failed with {code}"),
        }
    }
}

/// Appends the body of a response, or returns the error code for its header.
pub fn put_response(
    out: &mut Vec<u8>,
    result: &Result<Vec<u8>, AdminError>,
) -> Result<(), ErrorCode> {
    let (is_done, rest) = match result {
        Ok(body) => (true, &body[..]),
        Err(AdminError::Refused(why)) => (false, why.as_bytes()),
        Err(AdminError::Code(code)) => return Err(*code),
    };
    out.push(is_done.into());
    out.extend_from_slice(rest);
    Ok(())
}

/// Reverses [`put_response`].
pub fn read_response(mut response: &[u8]) -> Result<Vec<u8>, AdminError> {
    if jute::read::<bool>(&mut response)? {
        Ok(response.to_vec())
    } else {
        let why = String::from_utf8_lossy(response);
        Err(AdminError::Refused(why.into_owned()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLevelRequest {
    /// The level to set. If empty, the request only reads the level.
    pub level: String,
    /// How long the level applies. Zero returns to the configured level.
    pub for_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLevelResponse {
    pub level: String,
    pub configured: String,
    /// The time until the configured level applies again. Zero if that level applies now.
    pub left_ms: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_and_refusals_survive_the_wire() {
        let refused = Err(AdminError::Refused("not now".to_owned()));
        for result in [Ok(Vec::new()), Ok(vec![0, 1]), refused] {
            let mut out = Vec::new();
            assert_eq!(put_response(&mut out, &result), Ok(()));
            assert_eq!(read_response(&out), result);
        }
        let denied = Err(AdminError::Code(ErrorCode::NO_AUTH));
        let code = put_response(&mut Vec::new(), &denied);
        assert_eq!(code, Err(ErrorCode::NO_AUTH));
        assert!(read_response(&[]).is_err());
    }

    #[test]
    fn refusal_cannot_control_a_terminal() {
        let refused = AdminError::Refused("a\u{1b}[2J".to_owned());
        assert_eq!(refused.to_string(), "a\\u{1b}[2J");
    }
}
