//! Keeps the notifications of other ensembles away from the election. [`crate::identity`] has the rules.
//!
//! A LOOKING foreign server gets a **refusal**, so that both sides know. A refusal holds no vote and gets no response.

use base::ids::ServerId;
use proto::election::{Notification, PeerState};
use proto::identity::{EnsembleId, Identity, Trailer};

use super::{DeferredNotifications, Next, Peer, Role};
use crate::identity::{self, Exclusion};
use crate::role::End;
use crate::vote::Vote;
use crate::{Output, Timestamp};

impl Peer {
    /// Why this server stays out, if the reason is the identity of its data.
    pub fn exclusion(&self) -> Option<Exclusion> {
        if let Some(successor) = self.disk.record().superseded_by {
            return Some(Exclusion::Superseded(successor));
        }
        let quorum = self.configs.quorum();
        if self.serving().is_some() || quorum.met(|id| !self.is_foreign(id)) {
            return None;
        }
        let voters = quorum.voters().iter().copied();
        let foreign: Vec<ServerId> = voters.filter(|id| self.is_foreign(*id)).collect();
        (!foreign.is_empty()).then_some(Exclusion::Outnumbered(foreign))
    }

    /// Whether the last notification with this server id was foreign.
    fn is_foreign(&self, server: ServerId) -> bool {
        let other = self.foreign.get(&server);
        other.is_some_and(|other| identity::is_foreign(self.disk.record(), *other))
    }

    /// Whether the election may see this notification. Removes a vote for a foreign server, which a member without
    /// an identity may have adopted and passed on.
    pub(super) fn screen(
        &mut self,
        now: Timestamp,
        from: ServerId,
        said: &mut Notification,
        out: &mut Vec<Output>,
    ) -> Result<bool, End> {
        let trailer = said.trailer.as_deref();
        let is_refusal = trailer.is_some_and(|trailer| trailer.is_refusal);
        let record = self.disk.record();
        let is_superseded = record.superseded_by.is_some();
        let foreign = identity::foreign(record, trailer);
        let successor = trailer
            .and_then(|trailer| identity::successor(record, &trailer.record))
            .filter(|_| !is_superseded && self.configs.lists(from));

        // A Java server would take a refusal for a vote.
        let is_asking = trailer.is_some() && !is_refusal && said.state == PeerState::Looking;
        if is_asking && (is_superseded || foreign.is_some()) {
            out.push(Output::Notify(from, self.refusal()));
        }
        if let Some(other) = foreign {
            base::hooks::reached("foreign member");
            out.push(Output::Foreign(from, other));
            if is_refusal {
                out.push(Output::CloseElection(from));
            }
        }
        if let Some(successor) = successor {
            self.supersede(successor, out)?;
            return Ok(false);
        }
        if let Some(other) = foreign {
            self.note_foreign(now, from, other, out)?;
            return Ok(false);
        }
        self.foreign.remove(&from);
        if self.is_foreign(ServerId(said.leader)) {
            said.leader = Vote::NOBODY.0;
        }
        Ok(!is_refusal && !is_superseded)
    }

    fn refusal(&self) -> Notification {
        let trailer = Trailer {
            is_refusal: true,
            ..self.disk.trailer()
        };
        Notification {
            state: PeerState::Looking,
            leader: Vote::NOBODY.0,
            zxid: Vote::NO_HISTORY.0,
            election_epoch: 0,
            peer_epoch: Vote::NO_EPOCH.0,
            version: Notification::VERSION,
            config: Some(bytes::Bytes::new()),
            trailer: Some(Box::new(trailer)),
        }
    }

    /// Stays out for good, so that old members cannot form a quorum beside the recovered ensemble.
    fn supersede(&mut self, successor: EnsembleId, out: &mut Vec<Output>) -> Result<(), End> {
        self.disk
            .update_record(|record| record.superseded_by = Some(successor), out);
        match self.role {
            Role::Leading(_) | Role::Learning(_) => {
                return End::look(format!("the ensemble was recovered as {successor}"));
            }
            Role::Looking => self.role = Role::Settling(Next::Look, DeferredNotifications::new()),
            Role::Settling(..) | Role::Pausing(..) | Role::Stopped => {}
        }
        Ok(())
    }

    /// Remembers a foreign server, and withdraws any vote for that server that was adopted from another voter.
    fn note_foreign(
        &mut self,
        now: Timestamp,
        server: ServerId,
        other: Identity,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        // Anyone can claim an unlisted id, and nobody votes for one.
        if !self.configs.lists(server) || self.foreign.insert(server, other).is_some() {
            return Ok(());
        }
        match &self.role {
            Role::Looking => self.look(now, out),
            Role::Learning(learner)
                if learner.leader() == server && learner.serving().is_none() =>
            {
                return End::look(identity::belongs_to(server, other));
            }
            _ => {}
        }
        Ok(())
    }
}
