//! The request of `ferrokeeper ensemble drain`.

use base::events::Event;
use pipeline::Pipeline;
use pipeline::admin::AdminRequest;
use proto::additions::admin::AdminError;
use proto::additions::drain::{DrainRequest, DrainResponse};

use crate::access::who;

pub(super) fn execute(pipeline: &Pipeline, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    let DrainRequest {
        is_drained,
        close_max,
    } = jute::from_slice(&request.body)?;
    if pipeline.set_drained(is_drained) {
        let event = if is_drained {
            Event::Drained
        } else {
            Event::Undrained
        };
        tracing::info!("this server {event}, on request of {}", who(request));
        pipeline.context.events.record(event);
    }
    let counts = if is_drained {
        pipeline.shed_clients(close_max)
    } else {
        DrainResponse::default()
    };
    Ok(jute::to_vec(&counts)?)
}
