//! Forwards a learner's writes to the leader, and receives them there. Corresponds to Java's `FollowerRequestProcessor`.

pub mod learner;
pub mod remote;
pub mod upstream;
