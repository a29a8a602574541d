//! Tests of checkpoints and snapshots, with a pipeline that changes the tree.

#![allow(clippy::unwrap_used)]

mod checkpoints;
mod snapshots;
