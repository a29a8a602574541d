//! The request of `ferrokeeper ensemble drain`.

use base::events::EventKind;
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
        let text = if is_drained {
            "Drained: this server takes no new clients"
        } else {
            "No longer drained: this server takes clients again"
        };
        tracing::info!("{text}, on request of {}", who(request));
        pipeline.alarms.events.record(EventKind::Maintenance, text);
    }
    let counts = if is_drained {
        pipeline.shed_clients(close_max)
    } else {
        DrainResponse::default()
    };
    Ok(jute::to_vec(&counts)?)
}
