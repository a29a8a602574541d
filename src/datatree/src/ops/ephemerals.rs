//! getEphemerals: the ephemerals of the client's own session, by prefix.

use super::put;
use super::read_context::ReadContext;

/// Appends the paths of the session's ephemerals that start with `prefix`. The prefix is compared
/// as text, so `/a` also matches `/ab`. A null or blank prefix matches all paths.
pub(super) fn get(ctx: &ReadContext<'_>, prefix: Option<&str>, out: &mut Vec<u8>) {
    // "Blank" as Java defines it: no character above U+0020.
    let is_blank = |text: &str| text.chars().all(|c| c <= ' ');
    let prefix = prefix.filter(|p| !is_blank(p) && *p != "/").unwrap_or("");

    let count_at = out.len();
    let mut count = 0i32;
    put(out, &count);

    let mut path = String::new();
    for id in ctx.tree.ephemerals_of(ctx.session) {
        ctx.tree.path_into(id, &mut path);
        if path.starts_with(prefix) {
            count += 1;
            put(out, &path);
        }
    }

    out[count_at..count_at + 4].copy_from_slice(&count.to_be_bytes());
}
