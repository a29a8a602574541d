//! A request for one of the dashboard's views, and what its user may see.

use std::net::IpAddr;
use std::sync::Arc;

use datatree::access::Right;
use datatree::auth::{Id, perm};
use datatree::tree::{Node, Tree};
use net::http::HttpRequest;

use crate::access::may_find;
use crate::admin_server::auth;
use crate::commands::Arguments;
use crate::status::Status;

pub(super) struct ViewRequest {
    pub status: Arc<Status>,
    pub remote: IpAddr,
    pub has_certificate: bool,
    pub ids: Vec<Id>,
    /// Whether this user could connect to a client port.
    pub is_served: bool,
    pub arguments: Arguments,
}

impl ViewRequest {
    pub(crate) fn new(
        status: &Arc<Status>,
        request: &HttpRequest,
    ) -> Result<ViewRequest, auth::Denied> {
        let ids = match request.head.header("authorization") {
            None => Vec::new(),
            Some(_) => auth::identities(status, request)?,
        };
        let has_certificate = !request.certificates.is_empty();
        Ok(ViewRequest {
            remote: request.remote.ip(),
            has_certificate,
            status: status.clone(),
            is_served: auth::could_use_client_port(status, has_certificate, &ids),
            ids,
            arguments: request.head.arguments.clone(),
        })
    }

    pub(crate) fn argument(&self, name: &str) -> &str {
        self.arguments.get(name).map_or("", String::as_str)
    }

    pub(crate) fn may_read(&self, tree: &Tree, node: &Node) -> bool {
        let providers = &self.status.pipeline.rules().providers;
        self.is_served && providers.check(tree.acl(node), perm::READ, &self.ids)
    }

    pub(crate) fn may_operate(&self) -> bool {
        let pipeline = &self.status.pipeline;
        let user = pipeline.user(&self.ids);
        self.is_served && user.authorize(Right::Operate, pipeline.tree()).is_ok()
    }

    pub(crate) fn may_find(&self, path: &str) -> bool {
        let providers = &self.status.pipeline.rules().providers;
        may_find(&self.status.pipeline.tree(), providers, path, &self.ids)
    }
}
