//! The commands that work on the files of a server or of a backup. `common` has their helpers.
//!
//! `storage::view` opens the stores of another process, read-only and without a lock, so a local
//! `backup` needs no cooperation from the server. A remote `backup` fetches chunks by
//! administrative requests. `restore` and `recover` install a tree by the same steps
//! (`common::install`). Under root, the commands use the files as their owner (`common::owner`).

pub mod backup;
pub mod common;
pub mod ensemble_recover;
pub(crate) mod history;
pub(crate) mod recover;
pub mod restore;
