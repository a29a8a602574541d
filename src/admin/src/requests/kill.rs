//! The requests of `ferrokeeper session kill`.

use base::time::AsMillis;
use pipeline::Pipeline;
use pipeline::admin::AdminRequest;
use pipeline::kill::{Killer, NotLeading};
use proto::additions::admin::{AdminCommand, AdminError};

use crate::access::who;

/// A client may have many long identities, and the client log keeps the name.
const NAME_BYTES_MAX: usize = 512;

pub(super) fn execute(pipeline: &Pipeline, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    let id = jute::from_slice(&request.body)?;
    let name = who(request);
    let killer = Killer {
        name: &name[..name.floor_char_boundary(NAME_BYTES_MAX)],
        request,
    };
    Ok(match request.command {
        AdminCommand::REVOKE_SESSION => {
            let refusal = |NotLeading| AdminError::Refused("it no longer leads".to_owned());
            let timeout = pipeline.revoke_session(id, killer).map_err(refusal)?;
            jute::to_vec(&timeout.map_or(-1, AsMillis::millis_i64))?
        }
        AdminCommand::DISCONNECT_SESSION => jute::to_vec(&pipeline.disconnect_session(id, killer))?,
        _ => {
            pipeline.close_revoked_session(id);
            Vec::new()
        }
    })
}
