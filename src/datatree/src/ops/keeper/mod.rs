//! ClickHouse Keeper's protocol extensions: checks, removals and listings that ZooKeeper lacks.
//! Writes become ordinary ZooKeeper transactions, so Java members can still follow.

mod lists;
mod multi_read;
mod nodes;
mod responses;
mod writes;

use base::atomics::{AtomicBool, AtomicU8, Ordering};
pub(super) use lists::{filtered, recursive, visits_every_child, with_stats_and_data};
pub(super) use multi_read::{multi_read, multi_read_bytes};
pub use nodes::Flag;
pub(super) use nodes::{children, data, exists, stat};
use proto::OpCode;
pub use responses::{answer, is_extended};
pub(super) use writes::{ExtendedRequest, check};

use super::Rules;

/// Size limit for a multiRead request, unless `jute.maxbuffer` is larger. ClickHouse reads a whole
/// block of rows or a whole queue in one multiRead, and cannot split the request. A multiRead is
/// never forwarded or logged.
const MULTI_READ_BYTES_MAX: usize = 16 << 20;

/// Whether clients can use the extensions.
pub struct Extensions {
    is_enabled: bool,
    multi_read_bytes_max: usize,
    reach: AtomicU8,
    /// The other members have `extendedTypesEnabled`.
    others_have_ttl: AtomicBool,
    /// This leader has never heard from some member. That does not limit `reach`, because the
    /// member may be down for a long time.
    has_unknown_members: AtomicBool,
}

/// Which members support the extensions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// The server that creates transactions does not support them.
    #[default]
    Nowhere,
    /// This server supports them, but other members may not, so they are not advertised to clients.
    Here,
    Everywhere,
}

impl Reach {
    /// Decodes a member's announcement. A member that announces nothing does not support the
    /// extensions.
    pub fn of(announced: u8) -> Reach {
        match announced {
            1 => Reach::Here,
            2 => Reach::Everywhere,
            _ => Reach::Nowhere,
        }
    }
}

impl Extensions {
    /// The initial state is that of a standalone server. `frame_bytes_max` is `jute.maxbuffer`.
    pub fn new(is_enabled: bool, frame_bytes_max: usize) -> Extensions {
        Extensions {
            is_enabled,
            multi_read_bytes_max: frame_bytes_max.max(MULTI_READ_BYTES_MAX),
            reach: AtomicU8::new(Reach::Everywhere as u8),
            others_have_ttl: AtomicBool::new(true),
            has_unknown_members: AtomicBool::new(false),
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The largest multiRead request from a client that uses the extensions.
    pub fn multi_read_bytes_max(&self) -> usize {
        self.multi_read_bytes_max
    }

    pub fn reach(&self) -> Reach {
        Reach::of(self.reach.load(Ordering::Relaxed))
    }

    pub fn set_reach(&self, reach: Reach) {
        self.reach.store(reach as u8, Ordering::Relaxed);
    }

    pub fn set_others_have_ttl(&self, have_ttl: bool) {
        self.others_have_ttl.store(have_ttl, Ordering::Relaxed);
    }

    pub fn set_has_unknown_members(&self, has_them: bool) {
        self.has_unknown_members.store(has_them, Ordering::Relaxed);
    }

    /// Whether a member may be a Java server, as far as a leader can tell.
    pub fn may_have_java_members(&self) -> bool {
        !self.are_advertised() || self.has_unknown_members.load(Ordering::Relaxed)
    }

    fn reaches(&self, reach: Reach) -> bool {
        self.is_enabled && self.reach() >= reach
    }

    /// Whether extended requests are accepted.
    pub fn are_served(&self) -> bool {
        self.reaches(Reach::Here)
    }

    /// Whether the extensions are advertised to clients.
    fn are_advertised(&self) -> bool {
        self.reaches(Reach::Everywhere)
    }
}

impl Rules {
    /// Whether all members support TTL znodes.
    pub fn all_have_ttl(&self) -> bool {
        self.extended_types && self.extensions.others_have_ttl.load(Ordering::Relaxed)
    }
}

/// Whether the opcode is one of ClickHouse Keeper's extensions.
pub fn covers(op: OpCode) -> bool {
    (OpCode::FILTERED_LIST..=OpCode::LIST_RECURSIVE).contains(&op)
}
