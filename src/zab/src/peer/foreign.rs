//! Keeps the notifications of foreign members away from the election. A member is foreign if its
//! data belongs to another ensemble, or to another branch of the history. [`crate::identity`] has
//! the rules.
//!
//! A LOOKING foreign server gets a refusal, so that both sides know. A refusal holds no vote and
//! gets no response.
//!
//! A member that is not serving abstains while it hears from a successor of its ensemble, so that
//! old members form no quorum beside a recovered ensemble. The successor may be a clone or a
//! forgery. So the member stores nothing, and still joins a leader that has a quorum.
//!
//! A successor is a foreign ensemble that continues this one's history, as after `ensemble
//! recover`. To abstain is to cast no vote.
//!
//! Examples: `transcripts/foreign-volume.md`, `transcripts/recovery.md`.

use base::ids::ServerId;
use base::time::PeerTime;
use proto::additions::trailer::{MemberSummary, NotificationTrailer};
use proto::election::{Notification, PeerState};

use super::{Peer, PeerRole};
use crate::Output;
use crate::ballot::{Ballot, ElectionMessage};
use crate::election::ABSTENTION_TIMEOUT;
use crate::errors::Cause;
use crate::identity::{self, Exclusion, Foreign};
use crate::role::End;

impl Peer {
    /// Why this server stays out of the ensemble, if foreign data is the reason: this server has
    /// heard from a successor, or so many voters are foreign that the rest are no quorum.
    pub fn exclusion(&self) -> Option<Exclusion> {
        if let Some((successor, _)) = self.superseded_by {
            return Some(Exclusion::Superseded(successor));
        }

        let quorum = self.configs.quorum();
        if self.serving().is_some() || quorum.met(|id| !self.is_foreign(id)) {
            return None;
        }

        let voters = quorum.voters().iter().copied();
        let foreign: Vec<ServerId> = voters.filter(|id| self.is_foreign(*id)).collect();
        let forks = foreign.iter().map(|id| match self.why_foreign(*id)? {
            Foreign::Branch(fork) => Some(fork),
            Foreign::Ensemble(_) => None,
        });
        match forks.collect::<Option<Vec<_>>>() {
            Some(forks) => Some(Exclusion::Forked(foreign, *forks.first()?)),
            None => Some(Exclusion::Outnumbered(foreign)),
        }
    }

    /// Why the last notification with this server id is foreign to the data that this server has
    /// now, if it is.
    pub fn why_foreign(&self, server: ServerId) -> Option<Foreign> {
        let other = self.foreign.get(&server)?;
        identity::foreign(&self.disk.summary(), Some(other))
    }

    fn is_foreign(&self, server: ServerId) -> bool {
        self.why_foreign(server).is_some()
    }

    /// Returns whether the election may see this notification.
    ///
    /// A foreign sender is reported to the driver, remembered, and sent a refusal if the sender is
    /// LOOKING. In another sender's notification, a vote for a foreign server is removed. A member
    /// without an identity may have adopted such a vote and passed it on.
    pub(super) fn filter_foreign(
        &mut self,
        now: PeerTime,
        from: ServerId,
        message: &mut ElectionMessage,
        out: &mut Vec<Output>,
    ) -> Result<bool, End> {
        let sender = message.sender();
        let is_refusal = message
            .trailer
            .as_ref()
            .is_some_and(|trailer| trailer.is_refusal);
        let foreign = identity::foreign(&self.disk.summary(), sender);

        // A Java server would take a refusal for a vote.
        let is_asking = sender.is_some() && !is_refusal && message.state == PeerState::Looking;
        if is_asking && foreign.is_some() {
            out.push(Output::Notify(from, self.refusal()));
        }

        if let Some((why, other)) = foreign.zip(sender) {
            base::hooks::reached("foreign member");
            out.push(Output::Foreign(from, why));
            if is_refusal {
                out.push(Output::CloseElection(from));
            }
            // Anyone can claim an unlisted id, and nobody votes for one.
            if self.configs.lists(from) {
                self.note_foreign(now, from, why, other, out)?;
            }
            return Ok(false);
        }

        self.foreign.remove(&from);
        // A notification that is not foreign shows that the server with this id is no clone.
        self.end_abstention_if(|server, _| server == from, now, out);
        if message
            .ballot
            .candidate()
            .is_some_and(|id| self.is_foreign(id))
        {
            message.ballot = message.ballot.withheld();
        }
        Ok(!is_refusal)
    }

    /// A notification without a vote, whose trailer shows the receiver why this server is foreign.
    fn refusal(&self) -> Notification {
        let trailer = NotificationTrailer {
            sender: self.disk.summary(),
            is_refusal: true,
            ..NotificationTrailer::default()
        };
        Notification::from(ElectionMessage {
            state: PeerState::Looking,
            round: 0,
            ballot: Ballot::Observer,
            version: Notification::VERSION,
            config: Some(bytes::Bytes::new()),
            trailer: Some(Box::new(trailer)),
        })
    }

    /// Ends the abstention if `is_gone` holds for the successor and for the time until which it
    /// counts as heard.
    pub(super) fn end_abstention_if(
        &mut self,
        is_gone: impl FnOnce(ServerId, PeerTime) -> bool,
        now: PeerTime,
        out: &mut Vec<Output>,
    ) {
        let gone = self
            .superseded_by
            .take_if(|(server, until)| is_gone(*server, *until));
        if gone.is_some() && matches!(self.role, PeerRole::Looking) {
            self.look_for_leader(now, out);
        }
    }

    /// Remembers a foreign server, and begins to abstain if that server is a successor.
    ///
    /// If either is new, a running election starts again, which withdraws any vote for that server.
    /// A leader that now abstains ends its role, and so does a learner that is still joining that
    /// server.
    fn note_foreign(
        &mut self,
        now: PeerTime,
        server: ServerId,
        why: Foreign,
        other: &MemberSummary,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        let is_news = self.foreign.insert(server, other.clone()).is_none();
        let is_successor = identity::is_successor(self.record(), self.log().last(), other);
        let heard = (server, now + ABSTENTION_TIMEOUT);
        let abstains = is_successor && self.serving().is_none();
        let begins_to_abstain = abstains && self.superseded_by.replace(heard).is_none();
        if !is_news && !begins_to_abstain {
            return Ok(());
        }

        match &self.role {
            PeerRole::Looking => self.look_for_leader(now, out),
            PeerRole::Leading(_) if abstains => return End::look(Cause::Foreign(why.of(server))),
            PeerRole::Learning(learner)
                if learner.leader() == server && learner.serving().is_none() =>
            {
                return End::look(Cause::Foreign(why.of(server)));
            }
            _ => {}
        }
        Ok(())
    }
}
