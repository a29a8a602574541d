//! Both sides of GSSAPI (RFC 4752) with Kerberos. Authentication only: there is no security layer.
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
//! Every step calls the [`kerberos`] library, and may block. Corresponds to the JDK's
//! `GssKrb5Server` and `GssKrb5Client`.

use crate::kerberos::principal::Principal;
use crate::kerberos::{self, Acceptor, Context, Initiator};

/// Maximum token size. Tickets from large directories list the user's groups, but stay below
/// 64 KiB.
pub const TOKEN_BYTES_MAX: usize = 128 << 10;
/// The bit for "no security layer", in the offer and in the choice.
const NO_LAYER: u8 = 1;
/// Offers no security layer. The other bytes are the buffer size that the JDK announces,
/// meaningless without a layer.
const OFFER: [u8; 4] = [NO_LAYER, 1, 0, 0];
/// Chooses no security layer, and no authorization id.
const CHOICE: [u8; 4] = [NO_LAYER, 0, 0, 0];
/// Maximum size of the token with the client's layer choice and authorization id.
const CHOICE_BYTES_MAX: usize = 4096;

/// The server side of one exchange, after the client's ticket has been accepted.
#[derive(Debug)]
pub struct Server {
    client: Principal,
    context: Context,
    stage: Stage,
}

/// Which token the server has sent last.
#[derive(Debug)]
enum Stage {
    /// The AP-REP has been sent.
    Replied,
    /// The security layer offer has been sent.
    Offered,
}

/// The result of one step of the server.
#[derive(Debug)]
pub enum Step {
    /// Send this token, and pass the client's response to [`Server::step`].
    Continue(Box<Server>, Vec<u8>),
    /// The client is authenticated. `authorization` is the requested authorization id, if the
    /// client sent one.
    Proved {
        client: Principal,
        authorization: Option<String>,
    },
}

/// Why an exchange failed, on either side.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Kerberos(#[from] kerberos::Error),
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
    #[error("the token is too long: {0} bytes")]
    TooLong(usize),
    #[error("the server does not offer the QOP \"authentication only\"")]
    LayerRequired,
}

impl Server {
    /// Begins an exchange by verifying the client's first token, which has the ticket.
    pub fn begin(acceptor: &Acceptor, token: &[u8]) -> Result<Step, Refusal> {
        if token.is_empty() {
            return Err(Refusal::NoToken);
        }
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Refusal::TooLong(token.len()));
        }

        let (context, client, reply) = acceptor.accept(token)?;
        let server = Server {
            client,
            context,
            stage: Stage::Replied,
        };

        if reply.is_empty() {
            server.offer()
        } else {
            Ok(Step::Continue(Box::new(server), reply))
        }
    }

    /// Processes the client's next token.
    pub fn step(mut self, token: &[u8]) -> Result<Step, Refusal> {
        match self.stage {
            Stage::Replied if token.is_empty() => self.offer(),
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

    /// Tells the client that the server offers no security layer.
    fn offer(mut self) -> Result<Step, Refusal> {
        let offer = self.context.wrap(&OFFER)?;
        self.stage = Stage::Offered;
        Ok(Step::Continue(Box::new(self), offer))
    }
}

/// The client side of one exchange. Always asks for mutual authentication.
#[derive(Debug)]
pub struct Client {
    context: Context,
    is_server_verified: bool,
}

/// The result of one step of the client.
#[derive(Debug)]
pub enum ClientStep {
    /// Send this token, although it is empty, and pass the response to the next step.
    Continue(Client, Vec<u8>),
    /// Send this token. The server then reports success or failure, without a token.
    Last(Vec<u8>),
}

impl Client {
    /// Begins an exchange with the principal `service/host`, and returns the first token.
    pub fn begin(
        initiator: &Initiator,
        service: &str,
        host: &str,
    ) -> Result<(Client, Vec<u8>), Refusal> {
        let (context, token) = initiator.initiate(service, host)?;
        let client = Client {
            context,
            is_server_verified: false,
        };
        Ok((client, token))
    }

    /// Processes the server's next token: first the proof of the server's identity, and then the
    /// offer of security layers.
    pub fn step(mut self, token: &[u8]) -> Result<ClientStep, Refusal> {
        if !self.is_server_verified {
            self.context.verify_reply(token)?;
            self.is_server_verified = true;
            return Ok(ClientStep::Continue(self, Vec::new()));
        }

        match self.context.unwrap(token)?[..] {
            [layers, _, _, _] if layers & NO_LAYER != 0 => {
                Ok(ClientStep::Last(self.context.wrap(&CHOICE)?))
            }
            _ => Err(Refusal::LayerRequired),
        }
    }
}
