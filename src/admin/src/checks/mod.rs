//! The periodic checks that ask other members, each on a task of its own: whether this member would
//! come back from a restart (`self_check`), and whether another process has its id (`duplicate`).
//!
//! What needs only this server is in `monitors`.

pub(crate) mod duplicate;
pub mod self_check;
