//! Request handling.

pub mod frames;
pub mod handshake;
pub mod identity;
pub mod local;
pub mod oversized;
pub mod routing;
