//! Tests of the pipeline stages, without sockets.

#![allow(clippy::unwrap_used)]

mod admin;
mod audit;
mod commit;
mod disk;
mod events;
mod extensions;
mod handshakes;
mod herd;
mod hold;
mod interleaved;
mod leading;
mod learning;
mod limits;
mod local;
mod member;
mod order;
mod permissions;
mod read_only;
mod resend;
mod roles;
mod slow_clients;
mod xid64;

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::task::Waker;

use base::ids::SessionId;
use base::locks::Mutex;
use base::time::SessionTime;
use connection::client::{Client, Next, Phase, Sink};
use context::Settings;
use datatree::ops::put;
use datatree::tree::Tree;
use proto::client::{
    CreateRequest, DeleteRequest, ExistsRequest, GetDataRequest, ReplyHeader, RequestHeader,
    SetAclRequest, SetDataRequest,
};
use proto::{Acl, Buffer, ErrorCode, Id, OpCode, Text};

use crate::testing::*;
use crate::{JobLength, Pipeline, Replica, Validity};

/// After every deadline.
const FAR_FUTURE: SessionTime = SessionTime::from_millis(i64::MAX / 2);

thread_local! {
    static BEFORE_OPEN_GROUP: RefCell<Option<Box<dyn FnOnce()>>> = const { RefCell::new(None) };
}

/// Hook called when the log writer has found no sealed item.
pub(super) fn before_open_group() {
    if let Some(meanwhile) = BEFORE_OPEN_GROUP.take() {
        meanwhile();
    }
}
