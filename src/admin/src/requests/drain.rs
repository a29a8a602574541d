//! The requests of `ferrokeeper ensemble drain` and `rebalance`.

use pipeline::Pipeline;
use pipeline::admin::AdminRequest;
use proto::additions::admin::AdminError;
use proto::additions::drain::{DrainRequest, DrainResponse};
use telemetry::events::ServerEvent;

use crate::access::who;

pub(super) fn execute(pipeline: &Pipeline, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    let DrainRequest {
        is_drained,
        close_max,
    } = jute::from_slice(&request.body)?;
    if pipeline.set_drained(is_drained) {
        let event = if is_drained {
            ServerEvent::Drained
        } else {
            ServerEvent::Undrained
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

pub(super) fn rebalance(
    pipeline: &Pipeline,
    request: &AdminRequest,
) -> Result<Vec<u8>, AdminError> {
    let counts = pipeline.rebalance(jute::from_slice(&request.body)?);
    if counts.closed > 0 {
        tracing::info!(
            "rebalancing: disconnected {} clients, on request of {}",
            counts.closed,
            who(request)
        );
    }
    Ok(jute::to_vec(&counts)?)
}
