//! The format of the audit log: one line of tab-separated `key=value` fields for each operation.
//! Corresponds to Java's `AuditEvent` and `Slf4jAuditLogger`.

use std::fmt::Write as _;
use std::sync::OnceLock;

/// The name of Java's logger, which log pipelines filter on.
const TARGET: &str = "org.apache.zookeeper.audit.Slf4jAuditLogger";

base::named_enum! {
    pub enum Outcome {
        Success = "success",
        Failure = "failure",
        Invoked = "invoked",
    }
}

/// One line of the audit log.
pub struct AuditRecord {
    pub text: String,
    outcome: Outcome,
}

/// Builds a record from the fields that have a value.
pub fn record(fields: &[(&str, Option<&str>)], outcome: Outcome) -> AuditRecord {
    let mut text = String::new();
    for (name, value) in fields {
        let Some(value) = value else { continue };
        let _ = write!(text, "{name}=");
        // A path could contain a field or record separator.
        text.extend(value.chars().map(|c| if c.is_control() { '?' } else { c }));
        text.push('\t');
    }

    let _ = write!(text, "result={outcome}");
    AuditRecord { text, outcome }
}

/// Logs a record. The caller must hold no lock, because a full queue of audit records makes the
/// caller wait.
pub fn write(record: &AuditRecord) {
    let text = &record.text;
    match record.outcome {
        Outcome::Failure => tracing::error!(target: TARGET, "{text}"),
        _ => tracing::info!(target: TARGET, "{text}"),
    }
}

/// Logs an operation of the server itself.
pub fn log_server_operation(operation: &str, outcome: Outcome) {
    write(&record(
        &[
            ("user", Some(process_user())),
            ("operation", Some(operation)),
        ],
        outcome,
    ));
}

/// The user that runs this process. Cached, because records are built under the tree's lock.
pub fn process_user() -> &'static str {
    static USER: OnceLock<String> = OnceLock::new();
    USER.get_or_init(look_up_user)
}

fn look_up_user() -> String {
    let uid = nix::unistd::getuid();
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == uid.to_string()).then(|| name.to_owned())
    });
    name.unwrap_or_else(|| uid.to_string())
}
