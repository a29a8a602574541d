//! The version of ZooKeeper that this server reports.

/// The complete version string. Has the form `major.minor.micro-<revision>, built on <date>`.
/// Clients check the major and minor version; monitoring agents split the text at the first hyphen
/// or at the comma, or search for three numbers.
pub const FULL: &str = concat!(
    "3.9.7-ferrokeeper-",
    env!("CARGO_PKG_VERSION"),
    ", built on 2026-11-21 00:00 UTC"
);
