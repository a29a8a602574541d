//! The `shed_connections` command: closes a percentage of client connections, so that their sessions move to other
//! members. Corresponds to Java's `Commands.ShedConnectionsCommand`.

use base::json::Object;
use net::http::Body;
use pipeline::Pipeline;

const BODY_BYTES_MAX: usize = 4096;
const INVALID: &str = "Invalid JSON or failed to read request body: expected {\"percentage\": N}";

pub(super) async fn shed(pipeline: &Pipeline, body: &mut Body<'_>) -> Result<Object, &'static str> {
    let body = body.whole(BODY_BYTES_MAX).await.ok().flatten();
    let percentage = percentage(&String::from_utf8_lossy(&body.ok_or(INVALID)?))?;
    let mut clients = pipeline.connections.all();
    clients.retain(|_| getrandom::u32().is_ok_and(|chance| i64::from(chance % 100) < percentage));
    clients.iter().for_each(|client| client.kill());
    tracing::info!("Shed {} connections ({percentage}%)", clients.len());
    Ok(Object::default()
        .with("connections_shed", clients.len())
        .with("percentage_requested", percentage))
}

/// Parses a JSON object whose only field is `percentage`.
fn percentage(body: &str) -> Result<i64, &'static str> {
    if !body.contains("\"percentage\"") {
        return Err("Missing required field: percentage");
    }
    let number = || {
        let mut rest = body.trim_end().strip_suffix('}')?;
        for token in ["{", "\"percentage\"", ":"] {
            rest = rest.trim_start().strip_prefix(token)?;
        }
        rest.trim().trim_matches('"').parse().ok()
    };
    match number().ok_or(INVALID)? {
        percentage @ 0..=100 => Ok(percentage),
        _ => Err("Percentage must be between 0 and 100"),
    }
}
