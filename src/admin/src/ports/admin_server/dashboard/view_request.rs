//! A request for one of the dashboard's views, and what its user may see.

use std::sync::Arc;

use datatree::access::Right;
use datatree::auth::perm;
use datatree::tree::{Node, Tree};
use net::http::HttpRequest;

use crate::common::access::may_find;
use crate::ports::admin_server::auth;
use crate::ports::admin_server::commands::Arguments;
use crate::status::Status;

pub(super) struct ViewRequest {
    pub status: Arc<Status>,
    pub viewer: auth::Viewer,
    /// Whether this user could connect to a client port.
    pub is_served: bool,
    pub arguments: Arguments,
}

impl ViewRequest {
    pub(crate) fn new(
        status: &Arc<Status>,
        request: &HttpRequest,
    ) -> Result<ViewRequest, auth::Denied> {
        let viewer = auth::Viewer::of(status, request)?;
        Ok(ViewRequest {
            status: status.clone(),
            is_served: viewer.could_use_client_port(status),
            viewer,
            arguments: request.head.arguments.clone(),
        })
    }

    pub(crate) fn argument(&self, name: &str) -> &str {
        self.arguments.get(name).map_or("", String::as_str)
    }

    pub(crate) fn may_read(&self, tree: &Tree, node: &Node) -> bool {
        let providers = &self.status.context.rules.providers;
        self.is_served && providers.check(tree.acl(node), perm::READ, &self.viewer.ids)
    }

    pub(crate) fn may_operate(&self) -> bool {
        self.viewer.authorize(&self.status, Right::Operate).is_ok()
    }

    pub(crate) fn may_find(&self, path: &str) -> bool {
        let providers = &self.status.context.rules.providers;
        may_find(
            &self.status.context.tree.read(),
            providers,
            path,
            &self.viewer.ids,
        )
    }
}
