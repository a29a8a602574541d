//! What the commands of all groups share: their arguments (`arguments`, `time`,
//! `java_command_line`), the connection to running servers (`remote`), what they print (`output`,
//! `text`, `progress`, `error`), and random passwords (`password`). Knows no command.
//!
//! There is one error type with its exit codes, and one `--output`.

pub(crate) mod arguments;
pub(crate) mod error;
pub mod java_command_line;
pub mod output;
pub(crate) mod password;
pub mod progress;
pub(crate) mod remote;
pub mod text;
pub mod time;
