#![doc = include_str!("ARCHITECTURE.md")]

pub mod admin;
pub mod auth;
#[cfg(test)]
mod child_process;
pub mod cli;
pub mod client;
pub mod config;
pub mod fair_semaphore;
pub mod handbook;
mod hashing;
mod hooks;
pub mod ids;
pub mod injected_bug;
pub mod json;
pub mod kerberos;
mod locks;
pub mod logging;
pub mod membership;
pub mod net;
pub mod ops;
pub mod pipeline;
pub mod proto;
pub mod sasl;
pub mod server;
pub mod session;
pub mod shell;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
pub mod storage;
pub mod timestamp;
pub mod tls;
pub mod tools;
pub mod tree;
pub mod zab;
