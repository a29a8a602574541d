//! The diagnoses that the tools and the dashboard share. Knows no network: the caller brings the
//! way to ask a member.
//!
//! [`ensemble`] finds the members, and judges their health by their reports. [`clients`],
//! [`events`], [`lock`], [`sessions`] and [`slow`] each put a query to all members and merge the
//! responses, by the steps that [`query`] describes.

pub mod clients;
pub mod ensemble;
pub mod events;
pub mod lock;
pub mod query;
pub mod sessions;
pub mod slow;
