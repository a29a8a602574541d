//! Members remember who has had data, so that a member that comes back empty, or with an old copy,
//! does not vote.
//!
//! An empty member cannot tell a lost volume from a first start, but the others can. Every
//! notification says whether its sender is empty, and lists the members that the sender knows to
//! have had data. An empty member that finds its id in such a list stores that it has lost data,
//! and is from then on treated like one under `db.autocreate=false`: it does not count towards a
//! quorum until a leader has sent a snapshot. `election::lost_voters` has the rules for the
//! election. The list travels at the election port, because the leader may be a Java server.
//!
//! Imported and restored data count as none here, and so do files without a member record. If a
//! member that has had data comes back with such data, that data may be as old as the day of the
//! migration or the backup.
//!
//! An id enters a list only after that member's history is durable, so a crash during the first
//! synchronisation keeps nobody out. The price: a member that was down throughout another's life
//! takes that other for new, and so does a Java server.
//!
//! Less data counts like none. The leader tells its learners which committed zxid each voter has
//! acknowledged, and notifications repeat these positions. A member whose history ends before its
//! position is **stale**, and its files count as a copy.
//!
//! Examples: `transcripts/lost-volume.md`, `transcripts/stale-volume.md`.

use base::ids::ServerId;
use base::time::PeerTime;
use proto::additions::trailer::MemberSummary;

use super::{Peer, PeerRole, election_ctx};
use crate::ballot::ElectionMessage;
use crate::errors::Cause;
use crate::own_record::OwnHistory;
use crate::role::End;
use crate::{Mark, Output, vote};

impl Peer {
    /// Merges what another member knows about who has had data into this member's record.
    ///
    /// The notification may show that this member is empty and has had data, or that this member is
    /// stale. The member then gives up its vote and its role. Only the first case is stored at
    /// once.
    pub(super) fn learn_who_had_data(
        &mut self,
        from: ServerId,
        message: &ElectionMessage,
        out: &mut Vec<Output>,
    ) {
        let Some(trailer) = message.sender() else {
            return;
        };
        if !self.configs.lists(from) {
            return;
        }

        let known = &trailer.record.had_data;
        let has_no_history = self.disk.own_history() == OwnHistory::Missing;
        let is_lost = has_no_history && known.contains(&self.config.id);
        // This says whether the member had the right to vote until now, so it is read before the
        // record changes.
        let has_voted = self.disk.standing().has_vote();
        let sender = (!trailer.is_empty).then_some(from);
        // After a recovery, this member may lead with the support of empty voters. That must end
        // once a quorum has its history, because the others may then commit writes without this
        // member. The evidence is the sender's own history and the positions that it reports, not
        // `had_data`.
        let is_recovered = self.has_history_reached_quorum(from, trailer);

        let configs = &self.configs;
        self.disk.update_record(
            |record| {
                if is_lost {
                    record.standing = record.standing.lost();
                }
                record.is_recovering &= !is_recovered;
                record.had_data.extend(known.iter().copied().chain(sender));
                // The id of a removed member is free for a new, empty server.
                record.had_data.retain(|id| configs.lists(*id));
            },
            out,
        );

        if !has_voted || matches!(self.role, PeerRole::Stopped) {
            return;
        }
        let reason = if is_lost {
            Cause::HadData(from)
        } else if !has_no_history && self.is_stale(from, trailer) {
            let mut record = self.disk.record().clone();
            // The files become a copy of their ensemble, so they may still lead if no voter has a
            // better history.
            record.standing = record.standing.stale(record.ensemble());
            // Only one member's claim supports this, so a restart must undo it. The record, with
            // any later changes, stays in memory until a leader's history replaces the data.
            self.disk.assume_data_lost(record);
            Cause::HadNewerData(from)
        } else {
            return;
        };

        // Also ends an election, and the read-only mode.
        self.end_role(End::Look(reason), out);
    }

    /// Whether the sender's notification shows that a quorum has this member's history. The sender
    /// must have that history and the same identity. The quorum consists of the sender, this
    /// member, and the voters for which the sender knows a position.
    ///
    /// The others may then serve without this member, which must no longer count on empty voters
    /// after a recovery.
    fn has_history_reached_quorum(&self, from: ServerId, message: &MemberSummary) -> bool {
        let has_history = !message.is_empty && !message.record.standing.is_lost();
        let is_reached =
            |id| [self.config.id, from].contains(&id) || message.record.reached.contains_key(&id);
        has_history
            && message.record.identity == self.disk.record().identity
            && self.configs.met(is_reached)
    }

    /// Whether the sender, an informant, knows that this member has acknowledged more than its
    /// history has. Only a voter that could lead is believed, and only while this member does not
    /// serve.
    fn is_stale(&self, informant: ServerId, message: &MemberSummary) -> bool {
        let quorum = self.configs.quorum();
        let position = message.record.reached.get(&self.config.id);
        let is_behind = vote::is_stale(
            self.disk.history(),
            position,
            message.history.unwrap_or_default(),
        );
        let could_informant_lead = quorum.is_voter(informant) && quorum.has_weight(informant);
        is_behind && could_informant_lead && self.serving().is_none()
    }

    /// Tells all voters this member's record after a completed write that matters to them: the
    /// record itself, the first epoch of an empty member, or a configuration. Members that have a
    /// leader send no notifications otherwise. Also removes the servers that are no longer listed
    /// from the record.
    ///
    /// `history_before` applies to the time before the write.
    pub(super) fn announce_record_after(
        &mut self,
        now: PeerTime,
        mark: Mark,
        history_before: OwnHistory,
        out: &mut Vec<Output>,
    ) {
        // A removed member's id is free for a new server. An edit of zoo.cfg takes effect with the
        // next epoch.
        if let Mark::CommittedConfig(_) | Mark::CurrentEpoch(_) = mark {
            let configs = &self.configs;
            self.disk.update_record(
                |record| record.had_data.retain(|id| configs.lists(*id)),
                out,
            );
        }

        match mark {
            Mark::Record => {}
            Mark::CurrentEpoch(_) if history_before != OwnHistory::Durable => {}
            // An added member was ignored until now.
            Mark::CommittedConfig(_) => {}
            _ => return,
        }

        self.election
            .announce(&mut election_ctx(now, &self.disk, out));
    }

    /// The voter whose data keeps this empty server from founding an ensemble.
    pub fn voter_with_data(&self) -> Option<ServerId> {
        self.election.voter_with_data()
    }

    /// Whether a whole quorum had lost its data when the current leader was elected. Acknowledged
    /// writes may be gone.
    pub fn may_have_lost_writes(&self) -> bool {
        self.election.may_have_lost_writes()
    }
}
