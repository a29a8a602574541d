//! A simulated server: a disk and, while the server runs, a process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{LinkId, ServerId};
use base::time;
use datatree::tree::Tree;
use zab::{Mark, Peer, PlainLeases, Status, Txn};

use crate::accidents::Data;
use crate::disk::{Disk, Log, Stable};
use crate::holders::Holder;
use crate::image::Image;
use crate::network::NodeIx;
use crate::work::Serving;
use crate::workload::{MS, Time};

pub(crate) struct Server {
    pub id: ServerId,
    pub disk: Disk<Mark>,
    pub data: Data,
    /// The disks that accidents took from this server, as they were then.
    pub former_disks: Vec<Stable>,
    /// The operator's copy of the disk.
    pub copy: Option<Stable>,
    pub process: Option<Process>,
    pub holder: Holder,
    /// The number of the current or last process.
    pub incarnation: u32,
    /// Clock drift in parts per million. Positive is fast.
    pub clock_ppm: i64,
    pub clock_offset: Time,
    /// The disk is slow until this time.
    pub slow_disk_until: Time,
    /// The server crashes after this many more outputs.
    pub crash_in: Option<u64>,
}

impl Server {
    /// The disks that may back this server's acknowledgements. An acknowledgement can outlive its
    /// disk.
    pub(crate) fn disks(&self) -> impl Iterator<Item = (ServerId, &Stable)> + Clone {
        let own = (!self.data.is_foreign()).then_some(&self.disk.stable);
        let all = self.former_disks.iter().chain(own);
        all.map(|stable| (self.id, stable))
    }

    /// The server's own time. All of its clocks read the same.
    pub(crate) fn clock<C>(&self, now: Time) -> time::Time<C> {
        let gained = (i128::from(now) * i128::from(self.clock_ppm) / 1_000_000) as i64;
        let own = now.saturating_add_signed(gained) + self.clock_offset;
        time::Time::ZERO + Duration::from_micros(own)
    }

    /// The world's time at which the server's clock will show `time`.
    pub(crate) fn when<C>(&self, time: time::Time<C>) -> Time {
        let own = (time.as_millis() as Time * MS).saturating_sub(self.clock_offset);
        let lost = (i128::from(own) * i128::from(self.clock_ppm) / 1_000_000) as i64;
        own.saturating_add_signed(-lost)
    }
}

/// An attempt to connect to a leader.
pub(crate) struct Dial {
    pub to: NodeIx,
    pub tries: u32,
    pub number: u64,
}

pub(crate) struct Process {
    pub peer: Peer,
    pub leases: PlainLeases,
    pub tree: Tree,
    /// Includes transactions that are not durable yet.
    pub log: Log,
    pub status: Status,
    /// Incremented at each role change.
    pub term: u64,
    pub serving: Option<Serving>,
    pub upstream: Option<LinkId>,
    /// Transactions that are prepared and not proposed yet.
    pub group: Vec<Txn>,
    /// Complete snapshots that are not installed yet.
    pub snapshots: BTreeMap<LinkId, Arc<Image>>,
    /// Links whose latest data was a SNAP or part of a snapshot stream, with the arrival time of
    /// that data.
    pub silent_since: BTreeMap<LinkId, Time>,
    pub dial: Option<Dial>,
    /// When the next tick is scheduled.
    pub timer_at: Option<Time>,
    /// The epoch that the leader on each link announced.
    pub announced: BTreeMap<LinkId, base::ids::Epoch>,
}
