//! The leader's part of `zab_peer.rs`: wrong commit rules, and other bugs that need the leader's
//! state.

use base::ids::Zxid;
use base::injected_bug::InjectedBug;
use proto::quorum::PacketKind;

use super::{Leader, Phase};
use crate::learner_link::{Phase as LinkPhase, links_where, of_server};
use crate::proposals::Proposals;
use crate::quorum::Quorum;
use crate::role::RoleCtx;
use crate::{Input, Output, Status};

impl Leader {
    pub(crate) fn before_step(&mut self, bug: InjectedBug, input: &mut Input, ctx: &RoleCtx<'_>) {
        match (bug, input) {
            (InjectedBug::EpochReused, Input::Packet(_, greeting))
                if self.phase == Phase::CollectingEpochs =>
            {
                let current = ctx.disk.current_epoch();
                self.epoch = current.next();
                greeting.zxid = Zxid::new(current, 0);
            }
            (InjectedBug::LateFromProposal, _) => {
                for learner in self.links.values_mut() {
                    if let LinkPhase::Live { acked, ack_due } = &mut learner.phase
                        && *acked < self.proposals.last()
                    {
                        ack_due.get_or_insert((self.proposals.last(), ctx.now));
                    }
                }
            }
            _ => {}
        }
    }

    /// `ctx.out` has the outputs of this step only.
    pub(crate) fn after_step(&mut self, bug: InjectedBug, ctx: &mut RoleCtx<'_>) {
        let has_begun = ctx.out.contains(&Output::Became(Status::Leading));
        match bug {
            InjectedBug::LeaderForgetsTail if has_begun => {
                self.credentials.1 = ctx.disk.committed();
                self.proposals = Proposals::after(ctx.disk.committed());
            }
            InjectedBug::LeadsWithoutQuorum if self.phase == Phase::Synchronising => {
                self.activate(ctx)
            }
            InjectedBug::DiffSkipsOne => skip_first_of_diff(ctx),
            InjectedBug::EarlyCommitBeforeDurable => self.commit_early(self.proposals.last(), ctx),
            InjectedBug::EarlyCommitWithoutQuorum => {
                for link in links_where(&self.links, |one| one.is_live() && !one.is_observer) {
                    self.commit_early_at(link, ctx.disk.durable(), ctx);
                }
            }
            InjectedBug::EarlyCommitsForgotten => {
                self.early_commits
                    .retain(|id, _| of_server(&self.links, *id).is_some());
            }
            InjectedBug::OverlapByNewQuorum => {
                self.overlap = None;
                self.advance_commit(ctx);
            }
            _ => {
                let reconfig = self.reconfig.as_ref().map(|(at, _)| *at);
                if let Some(to) = self.wrong_commit_point(bug, ctx)
                    && self.may_commit()
                    && to > self.proposals.committed()
                {
                    self.commit_with_config(reconfig.map_or(to, |at| at.min(to)), ctx);
                }
            }
        }
    }

    fn wrong_commit_point(&self, bug: InjectedBug, ctx: &RoleCtx<'_>) -> Option<Zxid> {
        let logged_by = |quorum: &Quorum| quorum.highest_reached(|id| self.durable_at(id, ctx))?;
        match bug {
            InjectedBug::CommitWithoutQuorum => Some(ctx.disk.durable()),
            InjectedBug::MembersByNewQuorum => logged_by(ctx.configs.newer_quorum()?),
            InjectedBug::MembersByOldQuorum if self.reconfig.is_some() => {
                logged_by(ctx.configs.quorum())
            }
            _ => None,
        }
    }
}

fn skip_first_of_diff(ctx: &mut RoleCtx<'_>) {
    let is_new_leader = |output: &Output| match output {
        Output::Send(_, packet) => packet.kind == PacketKind::NEWLEADER,
        _ => false,
    };
    if ctx.out.iter().any(is_new_leader) {
        for output in ctx.out.iter_mut() {
            if let Output::SendHistory { after, .. } = output {
                *after = ctx.disk.log().successor(*after).unwrap_or(*after);
            }
        }
    }
}
