//! The `shed_connections` command: closes a percentage of client connections, so that their
//! sessions move to other members. Corresponds to Java's `Commands.ShedConnectionsCommand`.

use connection::Connections;
use net::http::Body;
use serde_json::{Map, Value, json};

const BODY_BYTES_MAX: usize = 4096;
const INVALID: &str = "Invalid JSON or failed to read request body: expected {\"percentage\": N}";

pub(super) async fn shed(
    connections: &Connections,
    body: &mut Body<'_>,
) -> Result<Value, &'static str> {
    let body = body.whole(BODY_BYTES_MAX).await.ok().flatten();
    let percentage = percentage(&String::from_utf8_lossy(&body.ok_or(INVALID)?))?;

    let mut clients = connections.all();
    clients.retain(|_| getrandom::u32().is_ok_and(|chance| i64::from(chance % 100) < percentage));
    clients.iter().for_each(|client| client.shed());

    tracing::info!("Shed {} connections ({percentage}%)", clients.len());
    Ok(json!({
        "connections_shed": clients.len(),
        "percentage_requested": percentage,
    }))
}

/// Parses the body `{"percentage": N}`. Like Java, also takes a number in quotes.
fn percentage(body: &str) -> Result<i64, &'static str> {
    if !body.contains("\"percentage\"") {
        return Err("Missing required field: percentage");
    }

    let fields = serde_json::from_str::<Map<_, _>>(body).ok();
    let number = || match fields
        .filter(|fields| fields.len() == 1)?
        .get("percentage")?
    {
        Value::String(text) => text.parse().ok(),
        other => other.as_i64(),
    };

    match number().ok_or(INVALID)? {
        percentage @ 0..=100 => Ok(percentage),
        _ => Err("Percentage must be between 0 and 100"),
    }
}
