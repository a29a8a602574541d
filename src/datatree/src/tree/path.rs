//! Path validation and manipulation. Corresponds to Java's `PathUtils`.

use super::quota::QUOTA_ROOT;

pub const CONFIG: &str = "/zookeeper/config";

/// Nodes that exist from the start and cannot be deleted.
pub fn is_reserved(path: &str) -> bool {
    matches!(path, "/" | "/zookeeper" | QUOTA_ROOT | CONFIG)
}

/// Whether this is a valid znode path. Every path stored in a transaction must pass this check.
pub fn is_valid(path: &str) -> bool {
    if path == "/" {
        return true;
    }
    if !path.starts_with('/') || path.ends_with('/') {
        return false;
    }

    if is_plain(path) {
        return true;
    }
    path[1..]
        .split('/')
        .all(|part| !matches!(part, "" | "." | ".."))
        && path.chars().all(is_allowed)
}

/// Fast path that accepts most valid paths: printable ASCII only, and no component that is empty or
/// starts with a dot.
fn is_plain(path: &str) -> bool {
    /// Whether all `bytes` are printable ASCII, and no slash is followed by a slash or a dot.
    /// `before` has the byte that precedes each of `bytes`. Branch-free, so that the compiler can
    /// vectorize the loop.
    fn are_plain(before: &[u8], bytes: &[u8]) -> bool {
        before
            .iter()
            .zip(bytes)
            .fold(true, |all, (&before, &byte)| {
                let is_bad_start = (before == b'/') & ((byte == b'/') | (byte == b'.'));
                all & (0x20..0x7f).contains(&byte) & !is_bad_start
            })
    }

    const AT_ONCE: usize = 16;
    // The first byte is a slash.
    let before = &path.as_bytes()[..path.len() - 1];
    let bytes = &path.as_bytes()[1..];
    let (Some(last_before), Some(last)) = (
        before.last_chunk::<AT_ONCE>(),
        bytes.last_chunk::<AT_ONCE>(),
    ) else {
        return are_plain(before, bytes);
    };

    let chunks = before
        .as_chunks::<AT_ONCE>()
        .0
        .iter()
        .zip(bytes.as_chunks::<AT_ONCE>().0);
    chunks
        .chain([(last_before, last)])
        .all(|(before, bytes)| are_plain(before, bytes))
}

/// Whether a path may contain this character. Java represents characters above U+FFFF as surrogate
/// pairs and rejects those, so they are rejected here too.
fn is_allowed(c: char) -> bool {
    !matches!(c as u32, 0..=0x1f | 0x7f..=0x9f | 0xd800..=0xf8ff | 0xfff0..=0xffff | 0x1_0000..)
}

/// Preliminary validation before the parent lookup: the path has a parent and contains no NUL.
pub(crate) fn has_parent(path: &str) -> bool {
    path.contains('/') && !path.contains('\0')
}

/// Splits a path into parent (no trailing slash, so the root is "") and name. `None` if there is no
/// slash.
pub fn split(path: &str) -> Option<(&str, &str)> {
    let at = path.bytes().rposition(|byte| byte == b'/')?;
    Some((&path[..at], &path[at + 1..]))
}

/// The parent as [`split`] returns it, or "" if there is no slash.
pub fn parent_of(path: &str) -> &str {
    split(path).map_or("", |(parent, _)| parent)
}

/// Whether `path` is `parent`, a slash and `name`.
#[inline]
pub(super) fn is_joined(path: &[u8], parent: &str, name: &str) -> bool {
    match path.split_at_checked(parent.len()) {
        Some((front, [b'/', back @ ..])) => {
            is_same(back, name.as_bytes()) && is_same(front, parent.as_bytes())
        }
        _ => false,
    }
}

/// Like `==`, but avoids the `memcmp` call, which costs more than comparing a short name.
#[inline]
fn is_same(one: &[u8], other: &[u8]) -> bool {
    fn ends<const N: usize>(bytes: &[u8]) -> Option<(&[u8; N], &[u8; N])> {
        Some((bytes.first_chunk()?, bytes.last_chunk()?))
    }
    one.len() == other.len()
        && match one.len() {
            0..4 => one.iter().zip(other).all(|(a, b)| a == b),
            4..8 => ends::<4>(one) == ends::<4>(other),
            8..16 => ends::<8>(one) == ends::<8>(other),
            16..32 => ends::<16>(one) == ends::<16>(other),
            _ => one == other,
        }
}

/// The parent's path as clients see it: the root is "/", not "".
pub fn shown(parent: &str) -> &str {
    if parent.is_empty() { "/" } else { parent }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_joined_detects_any_byte_or_length_difference() {
        for (parent_len, name_len) in (0..40).flat_map(|p| (1..40).map(move |n| (p, n))) {
            let parent = "p".repeat(parent_len);
            let name = "n".repeat(name_len);
            let path = format!("{parent}/{name}").into_bytes();
            assert!(is_joined(&path, &parent, &name));
            assert!(!is_joined(&[&path[..], b"n"].concat(), &parent, &name));
            for at in 0..path.len() {
                let mut other = path.clone();
                other[at] = b'x';
                assert!(!is_joined(&other, &parent, &name));
                assert!(!is_joined(&path[..at], &parent, &name));
            }
        }
    }

    #[test]
    fn valid_paths() {
        for path in ["/", "/a", "/a/b", "/...", "/.a", "/a..", "/a /b", "/\u{e9}"] {
            assert!(is_valid(path), "{path:?}");
        }
    }

    #[test]
    fn invalid_paths() {
        for path in [
            "",
            "a",
            "/a/",
            "//",
            "/a//b",
            "/.",
            "/..",
            "/a/./b",
            "/a/..",
            "/a\0",
            "/\u{1}",
            "/\u{7f}",
            "/\u{9f}",
            "/\u{e000}",
            "/\u{f8ff}",
            "/\u{fff0}",
            "/\u{ffff}",
            "/\u{10000}",
            "/\u{fffd}",
        ] {
            assert!(!is_valid(path), "{path:?}");
        }
    }

    #[test]
    fn invalid_sequence_is_detected_at_any_offset() {
        for (front, back) in (1..40).flat_map(|front| (1..40).map(move |back| (front, back))) {
            let with = |middle| format!("/{}{middle}{}", "a".repeat(front), "b".repeat(back));
            assert!(is_valid(&with("/")));
            for fault in ["//", "/./", "\0", "\u{7f}", "\u{9f}"] {
                assert!(!is_valid(&with(fault)), "{:?}", with(fault));
            }
        }
    }

    #[test]
    fn splitting() {
        assert_eq!(split("/a"), Some(("", "a")));
        assert_eq!(split("/a/b"), Some(("/a", "b")));
        assert_eq!(split("a"), None);
        assert_eq!(split("/a/"), Some(("/a", "")));
    }
}
