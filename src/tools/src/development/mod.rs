//! The commands for development, which are not meant for production: a throwaway ensemble (`dev`),
//! and the load generator (`bench`).
//!
//! `dev` runs members as child processes, behind a proxy for their client ports. Every fault is a
//! signal, an act of that proxy or a `session kill`, so the server has no code for faults.

pub(crate) mod bench;
pub(crate) mod dev;
