//! The commands that talk to running servers. `znodes` has the small ones, such as `get` and `set`.
//! `diagnosis` is no command: it has the steps of those that put a query to all members.
//!
//! All share their connection options (`common::remote`). They use the client port in three ways:
//!
//! - **Without a session**, so that a member without a quorum responds too: `rprt` gives one
//!   member's report, and `mbrs` those of the others. `admin::diagnoses::ensemble` surveys all
//!   members, and judges by `zab`'s quorum rule.
//! - **Ordinary requests**, so that ACLs hold and Java works: `get`, `tree`, and the steps of
//!   `ensemble add` and `remove`. Trailing bytes of a getACL, which Java ignores, ask whether the
//!   znode is a container or has a TTL.
//! - **Administrative requests** (`admin::requests`): the queries of `top` and of each `diagnosis`,
//!   which the dashboard sends too, `session kill`, `drain`, `rebalance` and the log level.
//!
//! `tree` can also read a backup or a server's files, for which it uses `files`.

pub mod cli;
mod diagnosis;
pub mod ensemble;
pub(crate) mod events;
pub(crate) mod lock;
pub(crate) mod log_level;
pub(crate) mod report;
pub(crate) mod session;
pub(crate) mod slow;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod tree;
pub(crate) mod znodes;
