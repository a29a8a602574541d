//! Validates paths before they are sent. The messages match Java's, because users see them.
//! Corresponds to Java's `PathUtils`.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("Path length must be > 0")]
    Empty,
    #[error("Path must start with / character")]
    NoLeadingSlash,
    #[error("Path must not end with / character")]
    TrailingSlash,
    #[error("Invalid path string \"{path}\" caused by {reason} @{at}")]
    Character {
        path: String,
        reason: &'static str,
        at: usize,
    },
}

pub fn validate(path: &str) -> Result<(), PathError> {
    if path.is_empty() {
        return Err(PathError::Empty);
    }
    if !path.starts_with('/') {
        return Err(PathError::NoLeadingSlash);
    }
    if path.len() == 1 {
        return Ok(());
    }
    if path.ends_with('/') {
        return Err(PathError::TrailingSlash);
    }

    // Java's error offsets count UTF-16 code units.
    let units: Vec<u16> = path.encode_utf16().collect();
    let is = |at: usize, c: char| units.get(at).is_some_and(|unit| *unit == c as u16);
    let ends = |at: usize| at == units.len() || is(at, '/');
    let ends_relative_name = |dot: usize| {
        let is_first_dot = is(dot - 1, '/');
        let is_second_dot = is(dot - 1, '.') && dot >= 2 && is(dot - 2, '/');
        (is_first_dot || is_second_dot) && ends(dot + 1)
    };

    for (at, unit) in units.iter().enumerate().skip(1) {
        let reason = match unit {
            0 => "null character not allowed",
            0x2f if is(at - 1, '/') => "empty node name specified",
            0x2e if ends_relative_name(at) => "relative paths not allowed",
            0x01..=0x1f | 0x7f..=0x9f | 0xd800..=0xf8ff | 0xfff0..=0xffff => "invalid character",
            _ => continue,
        };
        let path = path.to_owned();
        return Err(PathError::Character { path, reason, at });
    }

    Ok(())
}

pub fn child(parent: &str, name: &str) -> String {
    format!("{}/{name}", if parent == "/" { "" } else { parent })
}

/// The parent and the name. The root is its own parent, and has an empty name.
pub fn split(path: &str) -> (&str, &str) {
    let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
    (if parent.is_empty() { "/" } else { parent }, name)
}

/// Whether `path` is `top` or one of its descendants.
pub fn is_within(path: &str, top: &str) -> bool {
    let rest = path.strip_prefix(top);
    rest.is_some_and(|rest| top == "/" || rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sibling_with_a_longer_name_is_not_within() {
        assert!(is_within("/a", "/a") && is_within("/a/b", "/a") && is_within("/a", "/"));
        assert!(!is_within("/ab", "/a") && !is_within("/", "/a"));
    }

    #[test]
    fn error_messages_match_java() {
        for path in ["/", "/a", "/a/b.c", "/.a", "/a..", "/a/...", "/ä"] {
            assert_eq!(validate(path), Ok(()), "{path}");
        }
        for (path, why) in [
            ("", "Path length must be > 0"),
            ("a", "Path must start with / character"),
            ("/a/", "Path must not end with / character"),
            (
                "/a//b",
                "Invalid path string \"/a//b\" caused by empty node name specified @3",
            ),
            (
                "/a/./b",
                "Invalid path string \"/a/./b\" caused by relative paths not allowed @3",
            ),
            (
                "/a/..",
                "Invalid path string \"/a/..\" caused by relative paths not allowed @4",
            ),
            (
                "/a\u{1}",
                "Invalid path string \"/a\u{1}\" caused by invalid character @2",
            ),
        ] {
            let error = validate(path).map_err(|e| e.to_string());
            assert_eq!(error, Err(why.to_owned()), "{path}");
        }
    }
}
