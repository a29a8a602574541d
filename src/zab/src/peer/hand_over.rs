//! A planned hand-over outside the leader: relays requests and refusals, accepts offers, follows
//! the successor, and falls back to an election if the successor's epoch does not get started.
//! `leader::hand_over` has the protocol.
//!
//! Example: `transcripts/hand-over.md`.

use base::ids::{LinkId, ServerId};
use base::time::PeerTime;
use proto::additions::hand_over::{HandOverMessage, Refusal};
use proto::quorum::QuorumPacket;

use super::{Peer, PeerRole, step_down_cooldown};
use crate::errors::Cause;
use crate::leader::Requester;
use crate::role::End;
use crate::{DataDirHealth, Output};

impl Peer {
    /// Whether this server leads, and is handing leadership over.
    pub fn is_handing_over(&self) -> bool {
        matches!(&self.role, PeerRole::Leading(leader) if leader.is_handing_over())
    }

    /// Starts a requested hand-over on a leader. A serving learner forwards the request to its
    /// Ferrokeeper leader or observer master. Any other server refuses.
    pub(super) fn request_hand_over(
        &mut self,
        now: PeerTime,
        to: Option<ServerId>,
        requester: Requester,
        out: &mut Vec<Output>,
    ) {
        let upstream = self.upstream();
        let (role, mut ctx) = self.role_and_ctx(now, out);
        match (role, upstream) {
            (PeerRole::Leading(leader), _) => leader.hand_over_on_request(to, requester, &mut ctx),
            (PeerRole::Learning(learner), Some(link)) if learner.is_upstream_ferrokeeper() => {
                let ticket = requester.ticket;
                ctx.send(link, HandOverMessage::Request { to, ticket }.to_packet());
            }
            (_, Some(_)) => requester.refuse(Refusal::JAVA_LEADER, out),
            (_, None) => requester.refuse(Refusal::NO_LEADER, out),
        }
    }

    /// Tells the connected Ferrokeeper members that this server is about to stop. A leader also
    /// hands over, but only if the followers are a quorum: a successor that needs this server would
    /// gain nothing.
    pub(super) fn hand_over_before_stop(&mut self, now: PeerTime, out: &mut Vec<Output>) {
        self.is_stopping = true;

        let is_ours =
            matches!(&self.role, PeerRole::Learning(own) if own.is_upstream_ferrokeeper());
        let upstream = if is_ours { self.upstream() } else { None };
        for link in self.synced_ferrokeepers().into_keys().chain(upstream) {
            out.push(Output::Send(link, HandOverMessage::Stopping.to_packet()));
        }

        if let (PeerRole::Leading(leader), mut ctx) = self.role_and_ctx(now, out)
            && leader.has_quorum_without_self(&ctx)
        {
            leader.hand_over_if_possible(Cause::Stopping, &mut ctx);
        }
    }

    /// Notes the health of `dataDir`, and has a leader hand over if that disk hangs, at most once
    /// for each cooldown.
    ///
    /// Such a leader still serves, so stepping down would be wrong: if the other members' disks
    /// hang too, nobody can store a new epoch.
    pub(super) fn on_data_dir_health(
        &mut self,
        now: PeerTime,
        health: DataDirHealth,
        out: &mut Vec<Output>,
    ) {
        self.data_dir = health;

        if health == DataDirHealth::Hangs
            && let Some(pause) = step_down_cooldown(self.stepped_down, now)
            && let (PeerRole::Leading(leader), mut ctx) = self.role_and_ctx(now, out)
            && leader.has_quorum_without_self(&ctx)
        {
            leader.hand_over_to_quorum(Cause::DataDirHangs, &mut ctx);
            self.stepped_down = Some((now, pause));
        }
    }

    /// Handles a HANDOVER packet from this server's leader, or a request or an acceptance from a
    /// synchronised learner.
    pub(super) fn on_hand_over_packet(
        &mut self,
        now: PeerTime,
        link: LinkId,
        packet: &QuorumPacket,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        let Some(message) = HandOverMessage::from_packet(packet) else {
            return Ok(());
        };

        if self.upstream() == Some(link) {
            return self.on_hand_over_from_upstream(link, message, out);
        }
        if !self.synced_ferrokeepers().contains_key(&link) {
            return Ok(());
        }

        match (message, &mut self.role) {
            (HandOverMessage::Request { to, ticket }, _) => {
                let link = Some(link);
                self.request_hand_over(now, to, Requester { link, ticket }, out);
            }
            (HandOverMessage::Accept(attempt), PeerRole::Leading(leader)) => {
                leader.on_offer_accepted(link, attempt);
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a HANDOVER packet on a learner: accepts an offer if this server can lead, ends the
    /// role when a successor is named, and passes a refusal on to the driver and to any observers.
    fn on_hand_over_from_upstream(
        &self,
        link: LinkId,
        message: HandOverMessage,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        match message {
            HandOverMessage::Offer(attempt) if self.is_fit_to_lead() => {
                out.push(Output::Send(
                    link,
                    HandOverMessage::Accept(attempt).to_packet(),
                ));
            }
            HandOverMessage::Designate(successor) => {
                tracing::info!("the leader hands over to server {successor}");
                return Err(End::HandedOver(successor));
            }
            // An observer master does not remember who has asked. Only the requester knows the
            // ticket.
            HandOverMessage::Refused { why, ticket } => {
                let observers = self.synced_ferrokeepers().into_keys().map(Some);
                for link in observers.chain([None]) {
                    Requester { link, ticket }.refuse(why, out);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn is_fit_to_lead(&self) -> bool {
        !self.is_stopping
            && self.data_dir == DataDirHealth::Works
            && !self.withholds_tree()
            && !self.disk.is_log_out_of_space()
    }

    /// Gives up on a successor that is late, and lets a leader continue its hand-over. Call after
    /// every input.
    pub(super) fn advance_hand_over(
        &mut self,
        now: PeerTime,
        out: &mut Vec<Output>,
    ) -> Result<(), End> {
        if self.successor_deadline().is_some_and(|at| at <= now) {
            return End::look(Cause::SuccessorLate);
        }

        match self.role_and_ctx(now, out) {
            (PeerRole::Leading(leader), mut ctx) if leader.is_handing_over() => {
                leader.advance_hand_over(&mut ctx)
            }
            _ => Ok(()),
        }
    }

    /// When to give up on the successor. The successor may have died, or the old leader before a
    /// quorum was told.
    pub(super) fn successor_deadline(&self) -> Option<PeerTime> {
        let due = self.successor_due?;
        match &self.role {
            PeerRole::Leading(leader) => leader.lacks_learners(&self.configs).then_some(due),
            PeerRole::Learning(learner) if learner.link().is_none() => Some(due),
            // The successor has opened its port, and sends nothing until its disk has stored the
            // epoch.
            PeerRole::Learning(learner) if learner.awaits_leader_info() => {
                Some(due + self.config.sync_limit / 2)
            }
            _ => None,
        }
    }
}
