//! A server's directories: what is where, who may write, how much space is left, and what is kept
//! for the operator.

pub(crate) mod budget;
pub(crate) mod file_system;
pub(crate) mod layout;
mod lock;
pub(crate) mod mark;
pub mod quarantine;
pub(crate) mod stop_mark;
