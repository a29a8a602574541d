//! Tests command names and the common response fields. The AdminServer test suite compares all
//! fields with Java's.
#![allow(clippy::unwrap_used)]

use super::*;
use crate::ports::json;

#[test]
fn command_names_are_unique_and_sorted() {
    let mut names: Vec<&str> = COMMANDS.iter().flat_map(|c| c.names).copied().collect();
    for name in &names {
        assert!(find(name).unwrap().names.contains(name));
    }
    names.sort_unstable();
    let all = names.len();
    names.dedup();
    assert_eq!(names.len(), all);
    assert!(find("nonsense").is_none());
    assert!(COMMANDS.is_sorted_by_key(Command::name));
}

#[test]
fn error_set_by_command_is_preserved() {
    let own = json!({ "error": "why" });
    let text = json::print(&finished(own, "leader"));
    assert_eq!(
        text,
        "{\n  \"error\" : \"why\",\n  \"command\" : \"leader\"\n}"
    );
    let bare = json::print(&finished(json!({}), "x"));
    assert_eq!(bare, "{\n  \"command\" : \"x\",\n  \"error\" : null\n}");
}

#[test]
fn links_use_the_command_url() {
    let page = links("/other");
    assert!(page.starts_with("<a href=\"/other/configuration\">configuration</a>\n<br/>\n"));
    assert_eq!(page.lines().count(), 2 * COMMANDS.len());
}
