//! What the ports, the requests and the diagnoses share: what a user may see (`access`), where the
//! work runs (`pools`), and how to ask the other members for their reports (`other_members`).

pub(crate) mod access;
pub(crate) mod other_members;
pub(crate) mod pools;
