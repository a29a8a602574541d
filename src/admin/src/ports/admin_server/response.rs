//! Building blocks for the responses of the AdminServer and the dashboard.

use net::http::{Response, StatusCode};
use serde_json::{Value, json};

use crate::ports::json;

pub(super) const JSON: &str = "application/json";
pub(super) const HTML: &str = "text/html;charset=utf-8";
pub(super) const TEXT: &str = "text/plain;charset=utf-8";

pub(super) fn json(status: StatusCode, members: &Value) -> Response {
    Response::new(status, JSON, json::print(members))
}

pub(super) fn error(why: &str) -> Value {
    json!({ "error": why })
}
