//! DIGEST-MD5 (RFC 2831) with quality of protection `auth`: initial authentication, both sides.
//!
//! ```text
//! client                                   server
//!            <- realm, nonce, ...          Server::challenge
//! Client::respond  username, cnonce, response ->
//!            <- rspauth                    Server::verify
//! Reply::check
//! ```
//!
//! Each exchange has its own nonce, and a client gets only one attempt per nonce. Corresponds to
//! the JDK's `DigestMD5Server` and `DigestMD5Client`, down to the field order.

mod directives;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use md5::{Digest, Md5};

use self::directives::{Directives, quoted};
use super::{Accounts, Login};

/// Limits for challenges and responses (RFC 2831, 2.1).
const CHALLENGE_BYTES_MAX: usize = 2048;
const RESPONSE_BYTES_MAX: usize = 4096;
/// How often the client has used the nonce. Always 1, because only initial authentication is
/// supported.
const NONCE_COUNT: &str = "00000001";
/// The quality of protection: authentication only, without signing or encrypting later messages.
const QOP: &str = "auth";
const ALGORITHM: &str = "md5-sess";
const CHARSET: &str = "utf-8";
/// The buffer size that the JDK announces, meaningless without a security layer.
const MAXBUF: u32 = 65536;

/// The service to which a client authenticates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Service {
    pub protocol: &'static str,
    /// The host name shared by all servers of this service, which is also the realm.
    pub host: &'static str,
}

impl Service {
    /// Clients authenticate to a server.
    pub const CLIENTS: Service = Service {
        protocol: "zookeeper",
        host: "zk-sasl-md5",
    };
    /// Members of an ensemble authenticate to one another.
    pub const MEMBERS: Service = Service {
        protocol: "zookeeper-quorum",
        host: "zk-quorum-sasl-md5",
    };

    fn uri(self) -> String {
        format!("{}/{}", self.protocol, self.host)
    }
}

/// Why authentication failed. Contains no password and nothing from which one could be derived.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the token is not a list of DIGEST-MD5 directives")]
    Malformed,
    #[error("the token has {0} bytes, too many for DIGEST-MD5")]
    TooLong(usize),
    #[error("the directive {0} is missing")]
    Missing(&'static str),
    #[error("the directive {0} appears more than once")]
    Repeated(&'static str),
    #[error("the directive {name} is {value:?}, which this server does not offer")]
    NotOffered { name: &'static str, value: String },
    #[error("the nonce does not match the challenge")]
    OtherNonce,
    #[error("unknown user {0:?}")]
    UnknownUser(String),
    #[error("user {0:?} gave a wrong password")]
    WrongPassword(String),
    #[error("user {user:?} may not act as {other:?}")]
    MayNotActAs { user: String, other: String },
    #[error("the peer does not know the password of user {0:?}")]
    Impostor(String),
}

/// The server side of one exchange.
#[derive(Debug)]
pub struct Server {
    service: Service,
    nonce: String,
}

/// The result of a successful authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    pub user: String,
    /// The `rspauth` token, which proves to the client that this server knows the password too.
    pub answer: Vec<u8>,
}

impl Server {
    /// Begins an exchange. The nonce must be unpredictable, and new for each exchange.
    pub fn new(service: Service, nonce: String) -> Server {
        Server { service, nonce }
    }

    /// Returns the first token of the exchange, which the server sends to the client.
    pub fn challenge(&self) -> Vec<u8> {
        format!(
            "realm={},nonce={},charset={CHARSET},algorithm={ALGORITHM}",
            quoted(self.service.host),
            quoted(&self.nonce)
        )
        .into_bytes()
    }

    /// Checks that the client's response proves the password of one of the accounts. Consumes the
    /// server, so that a client gets only one attempt for each nonce.
    pub fn verify(self, response: &[u8], accounts: &Accounts) -> Result<Verified, Refusal> {
        let response = decode_token(response, RESPONSE_BYTES_MAX)?;
        let given = Directives::parse(&response)?;
        let offered = |name, expected: &str| match given.at_most_one(name)? {
            Some(value) if !value.eq_ignore_ascii_case(expected) => Err(Refusal::NotOffered {
                name,
                value: value.to_owned(),
            }),
            other => Ok(other),
        };

        let user = given.one("username")?;
        // Java's server has only this realm, so a response without a realm is refused.
        offered("realm", self.service.host)?.ok_or(Refusal::Missing("realm"))?;
        offered("charset", CHARSET)?;
        offered("nc", NONCE_COUNT)?;
        offered("qop", QOP)?;
        let uri = self.service.uri();
        let uri = offered("digest-uri", &uri)?.ok_or(Refusal::Missing("digest-uri"))?;
        if given.one("nonce")? != self.nonce {
            return Err(Refusal::OtherNonce);
        }

        let proof = given.one("response")?;
        let authorization = given.at_most_one("authzid")?;
        let password = accounts.get(user);
        let password = password.ok_or_else(|| Refusal::UnknownUser(user.to_owned()))?;
        let input = DigestInput {
            user,
            realm: given.one("realm")?,
            password: password.reveal(),
            nonce: &self.nonce,
            cnonce: given.one("cnonce")?,
            authorization,
            uri,
        };

        if !constant_time_eq(proof, &input.proof("AUTHENTICATE")) {
            return Err(Refusal::WrongPassword(user.to_owned()));
        }
        if let Some(other) = authorization.filter(|other| *other != user) {
            return Err(Refusal::MayNotActAs {
                user: user.to_owned(),
                other: other.to_owned(),
            });
        }

        Ok(Verified {
            user: user.to_owned(),
            answer: format!("rspauth={}", input.proof("")).into_bytes(),
        })
    }
}

/// The client side of one exchange.
#[derive(Debug)]
pub struct Client<'a> {
    service: Service,
    login: &'a Login,
    cnonce: String,
}

/// Verifies the server's `rspauth` token, which proves that the server knows the password.
pub struct Reply {
    user: String,
    rspauth: String,
}

impl<'a> Client<'a> {
    /// Begins an exchange. `cnonce` is the client's nonce. The nonce must be unpredictable, and new
    /// for each exchange.
    pub fn new(service: Service, login: &'a Login, cnonce: String) -> Client<'a> {
        Client {
            service,
            login,
            cnonce,
        }
    }

    /// Returns the response to the server's challenge, and the [`Reply`] that verifies the server's
    /// last token.
    pub fn respond(self, challenge: &[u8]) -> Result<(Vec<u8>, Reply), Refusal> {
        let challenge = decode_token(challenge, CHALLENGE_BYTES_MAX)?;
        let offer = Directives::parse(&challenge)?;
        let nonce = offer.one("nonce")?;

        let not_offered = |name, value: &str| Refusal::NotOffered {
            name,
            value: value.to_owned(),
        };
        let algorithm = offer.one("algorithm")?;
        if algorithm != ALGORITHM {
            return Err(not_offered("algorithm", algorithm));
        }
        if let Some(qop) = offer.at_most_one("qop")?
            && !qop.split(',').any(|one| one.trim() == QOP)
        {
            return Err(not_offered("qop", qop));
        }

        let realm = offer.first("realm").unwrap_or_default();
        let user = self.login.user.as_str();
        let uri = self.service.uri();
        let input = DigestInput {
            user,
            realm,
            password: self.login.password.reveal(),
            nonce,
            cnonce: &self.cnonce,
            authorization: Some(user),
            uri: &uri,
        };

        let mut response = String::new();
        if offer.at_most_one("charset")?.is_some() {
            response += &format!("charset={CHARSET},");
        }
        response += &format!("username={},", quoted(user));
        if !realm.is_empty() {
            response += &format!("realm={},", quoted(realm));
        }
        response += &format!(
            "nonce={},nc={NONCE_COUNT},cnonce={},digest-uri={},maxbuf={MAXBUF},response={},qop={QOP},authzid={}",
            quoted(nonce),
            quoted(&self.cnonce),
            quoted(&uri),
            input.proof("AUTHENTICATE"),
            quoted(user)
        );

        let reply = Reply {
            user: user.to_owned(),
            rspauth: input.proof(""),
        };
        Ok((response.into_bytes(), reply))
    }
}

impl Reply {
    /// Fails unless the server's last token proves that the server knows the password.
    pub fn check(self, answer: &[u8]) -> Result<(), Refusal> {
        let answer = decode_token(answer, CHALLENGE_BYTES_MAX)?;
        let answer = Directives::parse(&answer)?;
        if constant_time_eq(answer.one("rspauth")?, &self.rspauth) {
            Ok(())
        } else {
            Err(Refusal::Impostor(self.user))
        }
    }
}

/// The inputs to the digest.
struct DigestInput<'a> {
    user: &'a str,
    realm: &'a str,
    password: &'a str,
    nonce: &'a str,
    cnonce: &'a str,
    authorization: Option<&'a str>,
    uri: &'a str,
}

impl DigestInput<'_> {
    /// Computes the digest that proves knowledge of the password. `method` is AUTHENTICATE for the
    /// client's digest and empty for the server's (RFC 2831, 2.1.2.1 and 2.1.3).
    fn proof(&self, method: &str) -> String {
        let DigestInput { nonce, cnonce, .. } = self;
        // Each part is hashed in ISO 8859-1 if possible, even if it was sent in UTF-8.
        let login = [self.user, self.realm, self.password].map(latin1_or_utf8);
        let mut a1 = Md5::digest(login.join(&b':')).to_vec();
        a1.extend(format!(":{nonce}:{cnonce}").bytes());
        if let Some(other) = self.authorization {
            a1.extend(format!(":{other}").bytes());
        }
        let a1 = md5_hex(a1);

        let a2 = md5_hex(format!("{method}:{}", self.uri));
        md5_hex(format!("{a1}:{nonce}:{NONCE_COUNT}:{cnonce}:{QOP}:{a2}"))
    }
}

/// Encodes a text in ISO 8859-1 if all characters fit, and otherwise in UTF-8.
fn latin1_or_utf8(text: &str) -> Vec<u8> {
    let latin1: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
    latin1.unwrap_or_else(|_| text.as_bytes().to_vec())
}

fn md5_hex(input: impl AsRef<[u8]>) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(input).into()))
}

/// Constant-time comparison: the duration does not depend on where the strings differ.
fn constant_time_eq(given: &str, expected: &str) -> bool {
    verify_slices_are_equal(given.as_bytes(), expected.as_bytes()).is_ok()
}

/// Decodes a token as text, unless it is too long. Text that is not valid UTF-8 is read as ISO
/// 8859-1.
fn decode_token(token: &[u8], bytes_max: usize) -> Result<String, Refusal> {
    if token.len() > bytes_max {
        return Err(Refusal::TooLong(token.len()));
    }
    let from_latin1 = || token.iter().map(|byte| char::from(*byte)).collect();
    Ok(std::str::from_utf8(token).map_or_else(|_| from_latin1(), str::to_owned))
}

#[cfg(test)]
mod tests;
