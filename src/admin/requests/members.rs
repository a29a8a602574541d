//! The requests of `ferrokeeper ensemble drain` and `add`. Both also need the right of a reconfiguration, which by
//! default only a super user has.

use base::events::EventKind;
use datatree::auth::perm;
use datatree::tree::path;
use pipeline::Pipeline;
use pipeline::admin::AdminRequest;
use proto::ErrorCode;
use proto::admin::AdminError;
use proto::drain::{DrainRequest, DrainResponse};

use super::who;
use crate::commands::AdminSource;
use crate::status::Status;

pub(super) fn drain(pipeline: &Pipeline, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    authorize(pipeline, request)?;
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

/// The zoo.cfg that the server was started with, without secrets.
pub(super) fn settings(status: &Status, request: &AdminRequest) -> Result<Vec<u8>, AdminError> {
    authorize(&status.pipeline, request)?;
    Ok(status.initial_configuration().into_bytes())
}

fn authorize(pipeline: &Pipeline, request: &AdminRequest) -> Result<(), AdminError> {
    let (tree, providers) = (pipeline.tree(), &pipeline.rules().providers);
    let may_write = |node| providers.check(tree.acl(tree.node(node)), perm::WRITE, &request.ids);
    if tree.find(path::CONFIG).is_some_and(may_write) {
        return Ok(());
    }
    Err(AdminError::Code(ErrorCode::NO_AUTH))
}
