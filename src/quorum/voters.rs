//! The alarms about lost data. `zab` decides who votes.

use std::time::Duration;

use base::alarms::{Alarm, AlarmKind};
use base::hooks::reached;
use proto::additions::identity::MemberRecord;
use zab::Peer;

use crate::QuorumPeer;

const LOST_DATA: &str = "this member has lost its data, or has only an older copy, and does not vote until a leader has \
    brought it up to date. If there is no leader, start all other voters. If one is gone for good, or they still elect \
    none, stop the member with the newest data, and run `ferrokeeper ensemble recover zoo.cfg` there. See `ferrokeeper \
    help recovery`";

const DATA_MAY_BE_LOST: &str = "too few voters had kept their data to form a quorum, so all voters went on with the \
    best history that was left. The latest acknowledged writes may be missing: check the applications' data. If a \
    member has a directory `ferrokeeper/quarantine`, the writes may be there";

/// Long enough for somebody to notice after a night.
const DATA_MAY_BE_LOST_SHOWN: Duration = Duration::from_secs(24 * 3600);

impl QuorumPeer {
    /// Called periodically, so that the log does not wait for these writes. Stores how far each voter is known to be.
    pub fn store_positions(&self) {
        let reached = self.core.lock().peer.record().reached.clone();
        self.epochs.write(|epochs| {
            let record = MemberRecord {
                reached,
                ..epochs.record().clone()
            };
            // The file is replaced atomically, and the older positions remain true.
            if record != *epochs.record()
                && let Err(e) = epochs.set_record(record)
            {
                tracing::warn!("cannot record the positions of the voters: {e}");
            }
        });
    }

    /// Called at startup, after each notification, and whenever the member record is written.
    pub(crate) fn report_lost_data(&self, peer: &Peer) {
        let has_lost_data = peer.record().has_lost_data;
        if has_lost_data {
            reached("lost data");
        }
        let text = has_lost_data.then(|| self.damage_advice().unwrap_or(LOST_DATA.to_owned()));
        self.pipeline.alarms.set(AlarmKind::LostData, text);
    }

    /// Called when this member starts to serve.
    pub(crate) fn report_lost_writes(&self, peer: &Peer) {
        if peer.may_have_lost_writes() {
            reached("all voters present");
            let alarm = Alarm::new(AlarmKind::DataMayBeLost, DATA_MAY_BE_LOST);
            self.pipeline
                .alarms
                .raise(alarm.lasting(DATA_MAY_BE_LOST_SHOWN));
        }
    }
}
