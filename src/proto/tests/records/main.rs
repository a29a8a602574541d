//! Tests the records of `proto` against bytes recorded from Java, and against random bytes.
//!
//! `records.txt` is written by `UPDATE_GOLDEN=1 compat-tests/run protocol/golden`.

#![allow(clippy::unwrap_used)]

mod fill;
mod golden;
mod handshake;
mod list;
mod roundtrip;
mod servers;
