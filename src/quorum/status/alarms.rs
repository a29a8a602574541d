//! The driver's part in [`zab::identity`]: notes standalone runs, and raises the alarms about foreign data.

use std::sync::Arc;
use std::time::Duration;

use base::alarms::{Alarm, AlarmKind};
use base::ids::{ServerId, Zxid};
use pipeline::Role;
use proto::additions::identity::{EnsembleId, Identity};
use proto::election::Notification;
use storage::StorageError;
use zab::identity::{self, Exclusion};
use zab::{Input, Status};

use crate::jitter::random_below;
use crate::{Core, DeferredAction, QuorumPeer, Stores};

/// By default a LOOKING server repeats its notification at least once a minute.
const FOREIGN_MEMBER_LIFETIME: Duration = Duration::from_secs(180);

pub(super) fn fresh_identity() -> EnsembleId {
    EnsembleId(random_below(u64::MAX))
}

/// Call before a standalone server takes writes.
pub fn start_standalone(stores: &mut Stores) -> Result<(), StorageError> {
    let (before, last) = (stores.epochs.record(), Zxid(stores.log.last_zxid()));
    let was_member = before.identity.is_some();
    let record = identity::start_standalone(before, fresh_identity(), last);
    if record == *before {
        return Ok(());
    }
    match stores.epochs.set_record(record) {
        // A full disk must not keep a server from starting that has no ensemble to return to.
        Err(e) if !was_member => {
            tracing::warn!("cannot give the data an identity: {e}");
            Ok(())
        }
        result => result,
    }
}

/// Call before a member reads its record.
pub(super) fn start_as_member(stores: &mut Stores) -> Result<(), StorageError> {
    let before = stores.epochs.record();
    let record = identity::start_as_member(before, Zxid(stores.log.last_zxid()));
    if record == *before {
        return Ok(());
    }
    if let (Some(old), Some(new)) = (before.identity, record.identity)
        && old != new
    {
        tracing::warn!(
            "this server has logged transactions while it ran standalone, so its data no longer belongs to ensemble \
             {}. The new identity is {}",
            old.id,
            new.id
        );
    }
    stores.epochs.set_record(record)
}

impl QuorumPeer {
    /// Feeds a notification to the state machine, and brings the alarms up to date with the sender's identity.
    pub(super) fn notified(self: &Arc<Self>, from: ServerId, notification: Notification) {
        self.address_book.learn(from, &notification);
        let trailer = notification.trailer.clone();
        self.input(Input::Notification(from, notification));
        let mut core = self.core.lock();
        if identity::foreign(core.peer.record(), trailer.as_deref()).is_none() {
            let alarms = &self.pipeline.alarms;
            alarms.clear_about(AlarmKind::ForeignMember, from);
        }
        self.report_lost_data(&core.peer);
        self.report_exclusion(&mut core);
        self.finish(core);
    }

    /// The text takes no side: either server may be the one with the wrong data.
    pub(super) fn report_foreign(&self, core: &Core, server: ServerId, other: Identity) {
        let (Some(own), None) = (core.peer.record().identity, core.peer.exclusion()) else {
            return;
        };
        let text = format!(
            "server {server} has the data of ensemble {}, and this server that of ensemble {}, so the two ignore each \
             other. Check the address and the data directory of server {server}, and see its alarms",
            other.id, own.id
        );
        let alarm = Alarm::new(AlarmKind::ForeignMember, text).about(server);
        let alarms = &self.pipeline.alarms;
        alarms.raise(alarm.lasting(FOREIGN_MEMBER_LIFETIME));
    }

    /// Raises or clears the alarm about this server's own data. Foreign data is not served read-only either.
    pub(super) fn report_exclusion(self: &Arc<Self>, core: &mut Core) {
        let alarms = &self.pipeline.alarms;
        let (Some(own), Some(exclusion)) = (core.peer.record().identity, core.peer.exclusion())
        else {
            return alarms.clear(AlarmKind::ForeignData);
        };
        alarms.clear(AlarmKind::ForeignMember);
        alarms.raise(Alarm::new(
            AlarmKind::ForeignData,
            advice(own.id, &exclusion),
        ));
        if self.pipeline.role() == Role::ReadOnly && core.peer.status() == Status::Looking {
            core.deferred
                .push_back(DeferredAction::Became(Status::Looking));
            self.reset_read_only_timer(core, Status::Looking);
        }
    }
}

fn advice(own: EnsembleId, exclusion: &Exclusion) -> String {
    match exclusion {
        Exclusion::Outnumbered(servers) => {
            let servers: Vec<String> = servers.iter().map(ServerId::to_string).collect();
            format!(
                "this server has the data of ensemble {own}, and these voters have other data: {}. This server stays \
                 out and keeps its data. Check the addresses and the data directories. If the other voters have the \
                 right data, stop this server, run `ferrokeeper reset zoo.cfg`, and \
                 start the server again. If this server has the right data, keep that data: see `ferrokeeper help \
                 recovery`",
                servers.join(", ")
            )
        }
        Exclusion::Superseded(server) => format!(
            "this server has the data of ensemble {own}, which server {server} has continued after a recovery or a \
             standalone run. This server keeps its data, and does not vote while it hears from server {server}. If \
             that server is a clone or was started by mistake, stop it. To replace this server's data by that \
             server's instead, stop this server and run `ferrokeeper ensemble recover zoo.cfg` here"
        ),
    }
}
