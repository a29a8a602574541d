//! The server side of GSSAPI (RFC 4752) with Kerberos. Authentication only: there is no security layer.
//!
//! ```text
//! client                                   server
//! AP-REQ                                   ->  begin
//!                                 <- AP-REP, if the client wants one, and then:
//! (empty)                                  ->  step
//!                                 <- which layers are offered: none
//! which layer, as whom to act              ->  step
//! ```
//!
//! Corresponds to the JDK's `GssKrb5Server`.

use crate::kerberos::accept::Acceptor;
use crate::kerberos::principal::Principal;
use crate::kerberos::wrap::Context;
use crate::kerberos::{self, Randomness};

/// The bit for "no security layer", in the offer and in the choice.
const NO_LAYER: u8 = 1;
/// Offers no security layer. The other bytes are the buffer size that the JDK announces, meaningless without a layer.
const OFFER: [u8; 4] = [NO_LAYER, 1, 0, 0];
/// Maximum size of the token with the client's layer choice and authorization id.
const CHOICE_BYTES_MAX: usize = 4096;

#[derive(Debug)]
pub struct Server {
    client: Principal,
    context: Context,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// The AP-REP has been sent.
    Replied,
    /// The security layer offer has been sent.
    Offered,
}

#[derive(Debug)]
pub enum Step {
    Continue(Box<Server>, Vec<u8>),
    /// `authorization` is the requested authorization id, if the client sent one.
    Proved {
        client: Principal,
        authorization: Option<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Kerberos(#[from] kerberos::Refusal),
    #[error(
        "the client sent no initial Kerberos token; it may have tried DIGEST-MD5, which is not offered together \
         with Kerberos"
    )]
    NoToken,
    #[error("the client sent data before the security layer offer")]
    NotEmpty,
    #[error("the client did not choose the only QOP offered: authentication only")]
    OtherLayer,
    #[error("the client's authorization ID is not valid UTF-8")]
    NotUtf8,
    #[error("the client's security layer token is too long: {0} bytes")]
    TooLong(usize),
}

impl Server {
    /// `now` is in Unix seconds.
    pub fn begin(
        acceptor: &Acceptor,
        token: &[u8],
        now: i64,
        fresh: &Randomness,
    ) -> Result<Step, Refusal> {
        if token.is_empty() {
            return Err(Refusal::NoToken);
        }
        let accepted = acceptor.accept(token, now, fresh)?;
        let server = Server {
            client: accepted.client,
            context: accepted.context,
            stage: Stage::Replied,
        };
        Ok(match accepted.reply {
            Some(reply) => Step::Continue(Box::new(server), reply),
            None => server.offer(),
        })
    }

    pub fn step(mut self, token: &[u8]) -> Result<Step, Refusal> {
        match self.stage {
            Stage::Replied if token.is_empty() => Ok(self.offer()),
            Stage::Replied => Err(Refusal::NotEmpty),
            Stage::Offered => {
                if token.len() > CHOICE_BYTES_MAX {
                    return Err(Refusal::TooLong(token.len()));
                }
                let choice = self.context.unwrap(token)?;
                let Some((&[NO_LAYER, ..], name)) = choice.split_first_chunk::<4>() else {
                    return Err(Refusal::OtherLayer);
                };
                let name = std::str::from_utf8(name).map_err(|_| Refusal::NotUtf8)?;
                Ok(Step::Proved {
                    client: self.client,
                    authorization: (!name.is_empty()).then(|| name.to_owned()),
                })
            }
        }
    }

    fn offer(mut self) -> Step {
        let offer = self.context.wrap(&OFFER);
        self.stage = Stage::Offered;
        Step::Continue(Box::new(self), offer)
    }
}
