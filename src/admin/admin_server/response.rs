//! Building blocks for the responses of the AdminServer and the dashboard.

use net::http::Response;
use serde_json::{Value, json};

use crate::json;

pub(super) const JSON: &str = "application/json";
pub(super) const HTML: &str = "text/html;charset=utf-8";
pub(super) const TEXT: &str = "text/plain;charset=utf-8";

pub(super) fn json(status: u16, members: &Value) -> Response {
    Response::new(status, JSON, json::print(members))
}

pub(super) fn not_allowed(methods: &str) -> Response {
    Response::of_status(405).with("Allow", methods)
}

pub(super) fn error(why: &str) -> Value {
    json!({ "error": why })
}

/// A string, because JavaScript numbers would lose precision.
pub(super) fn hex(number: i64) -> String {
    format!("0x{number:x}")
}
