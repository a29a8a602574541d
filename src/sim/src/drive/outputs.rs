//! Executes the core's outputs on the disk and the tree.

use std::sync::Arc;

use base::ids::{LinkId, Zxid};
use datatree::ops::members::Members;
use datatree::ops::{self, Unwatched};
use proto::quorum::{PacketKind, QuorumPacket};
use zab::{Input, Output, Status, Write};

use super::Inputs;
use crate::accidents::Data;
use crate::disk;
use crate::image::Image;
use crate::network::{NodeIx, Payload, WireId};
use crate::operator::members_of;
use crate::server::Server;
use crate::work::{Leader, Serving};
use crate::world::World;

impl World {
    pub(super) fn perform(&mut self, node: NodeIx, output: Output, inputs: &mut Inputs) {
        let server = &mut self.servers[node];
        let now = server.clock(self.now);
        if let Some(process) = &mut server.process
            && let Some(packets) = process.leases.execute(now, &process.peer, &output)
        {
            for (link, packet) in packets {
                self.send(link, &packet);
            }
            return self.check_holders(node);
        }

        match output {
            Output::Notify(to, notification) => self.notify(node, to, &notification),
            Output::Dial(to) => self.begin_dial(node, to),
            Output::Send(link, packet) => {
                self.check_send(node, link, &packet);
                self.send(link, &packet);
            }
            Output::SendHistory {
                link,
                after,
                up_to,
                form,
            } => {
                self.send_history(node, link, (after, up_to), form, inputs);
                inputs.push_back(Input::Sent(link));
            }
            Output::SendSnapshot(link) => {
                let Some(process) = &self.servers[node].process else {
                    return;
                };
                let image = Arc::new(Image::of(&process.tree));
                let zxid = image.zxid;
                self.send(link, &QuorumPacket::new(PacketKind::SNAP, zxid));
                self.transmit(link, Payload::Stream(image));
                inputs.push_back(Input::SentSnapshot(link, zxid));
            }
            Output::Persist(write) => self.persist(node, write),
            Output::Deliver(zxid) => self.deliver(node, zxid),
            Output::Forwarded(link, packet) => self.handle_forwarded(node, link, &packet, inputs),
            // The clients of this simulator only ping.
            Output::SyncedHere => {}
            // The checkers compare the trees here.
            Output::MeasureTree(_) => {}
            // Leaders in this simulator generate their own writes.
            Output::ProposeEmpty => {}
            Output::PausePrep => inputs.extend(self.pause_prep(node, true).map(Input::PrepPaused)),
            Output::ResumePrep => {
                self.pause_prep(node, false);
            }
            Output::HandOverRefused { .. } => {}
            // Executed above.
            Output::Leases(_) | Output::AnswerPing(..) => {}
            Output::Became(status) => self.became(node, status),
            Output::Serve { epoch, upstream } => self.serve(node, epoch, upstream),
            Output::Configure { .. } if self.servers[node].data.is_foreign() => {}
            Output::Configure { committed, .. } => {
                let verdict = self.oracle.configs.configured(node, &committed);
                self.oracle.note(verdict);
                self.change_members(node, |members| members.commit(&committed));
            }
            Output::Synced(servers) => {
                self.change_members(node, |members| members.set_synced(servers));
            }
            // Memory is not simulated here, so the tree stays.
            Output::ReceiveSnapshot(_) => {}
            Output::Close(link) => {
                let (wire, side) = WireId::of(link);
                self.break_wire_end(wire, side);
            }
            Output::CloseElection(_) => {}
            Output::Foreign(other, why) => {
                let verdict = self.oracle.forks.check_foreign(node, other, why);
                self.oracle.note(verdict);
            }
            Output::Stop(reason) => self
                .oracle
                .fail("stop", format!("server {node} stopped: {reason}")),
        }
    }

    fn change_members(&mut self, node: NodeIx, change: impl FnOnce(&mut Members)) {
        if let Some(process) = &mut self.servers[node].process
            && let Some(serving) = &mut process.serving
            && let Some(leader) = &mut serving.leader
        {
            change(&mut leader.members);
        }
    }

    pub(super) fn became(&mut self, node: NodeIx, status: Status) {
        let Some(process) = &mut self.servers[node].process else {
            return;
        };

        process.status = status;
        process.term += 1;
        process.dial = None;
        process.upstream = None;
        process.group.clear();
        process.serving = None;
    }

    pub(super) fn serve(
        &mut self,
        node: NodeIx,
        epoch: base::ids::Epoch,
        upstream: Option<LinkId>,
    ) {
        let server = &mut self.servers[node];
        let Some(process) = &mut server.process else {
            return;
        };

        server.data = Data::Own;
        server.disk.stable.is_restored = false;
        process.upstream = upstream;
        let leads = process.status == Status::Leading;
        let leader = leads.then(|| {
            let members = members_of(&process.peer, server.id);
            Leader::new(epoch, self.scenario.counter_end, members)
        });
        process.serving = Some(Serving::new(epoch, leader));

        if leads {
            self.oracle.leader_serves(node, process.term, epoch);
            for server in &mut self.servers {
                let now = server.clock(self.now);
                let serving = server.process.as_mut().and_then(|p| p.serving.as_mut());
                if let Some(older) = serving.filter(|serving| serving.epoch < epoch) {
                    older.superseded_at.get_or_insert(now);
                }
            }
        }
    }

    pub(super) fn persist(&mut self, node: NodeIx, write: Write) {
        let server = &mut self.servers[node];
        let Some(process) = &mut server.process else {
            return;
        };

        let mark = write.mark();
        let write = match write {
            Write::AcceptedEpoch(epoch) => disk::Write::AcceptedEpoch(epoch),
            Write::CurrentEpoch(epoch) => {
                if process.status == Status::Leading && !server.data.is_foreign() {
                    self.oracle.leader_enters(&server.disk.stable, epoch);
                }
                disk::Write::CurrentEpoch(epoch)
            }
            Write::Append(txns) => {
                process.log.txns.extend(txns.iter().cloned());
                disk::Write::Append(txns)
            }
            Write::Truncate(zxid) => {
                process.log.truncate_after(zxid);
                if process.tree.last_zxid() > zxid {
                    let what = format!(
                        "server {node} cuts its log to {zxid} below its tree's {}",
                        process.tree.last_zxid()
                    );
                    self.oracle.fail("logs", what);
                    return;
                }
                disk::Write::Truncate(zxid)
            }
            Write::Snapshot { link, zxid } => {
                let Some(image) = process.snapshots.remove(&link).filter(|i| i.zxid == zxid) else {
                    let what = format!(
                        "server {node} installs a snapshot at {zxid} that it does not have"
                    );
                    self.oracle.fail("logs", what);
                    return;
                };

                process.log.base = image.zxid;
                process.log.txns.clear();
                process.tree = image.to_tree();
                self.oracle.restored(node, zxid);
                self.oracle.tree_is_at(node, &process.tree);
                disk::Write::Install(image)
            }
            Write::DropSnapshot(link) => {
                process.snapshots.remove(&link);
                disk::Write::Reload
            }
            Write::Record(record) => disk::Write::Record(record),
            Write::SeenConfig(config) => disk::Write::SeenConfig(config),
            Write::CommittedConfig(config) => disk::Write::CommittedConfig(config),
        };

        server.disk.push(write, mark);
        self.begin_sync(node);
    }

    pub(super) fn deliver(&mut self, node: NodeIx, up_to: Zxid) {
        let server = &mut self.servers[node];
        let Some(mut process) = server.process.take() else {
            return;
        };

        let from = process.log.after(process.tree.last_zxid());
        let until = process.log.after(up_to);
        let lacks_txn = process.tree.last_zxid() < up_to && process.log.get(up_to).is_none();
        if lacks_txn {
            let what = format!(
                "server {node} is to deliver {up_to} from a log of {}..{}",
                process.log.base,
                process.log.last()
            );
            self.oracle.fail("delivery", what);
        }

        for txn in process.log.txns.range(from..until.max(from)) {
            let disks = self.servers.iter().flat_map(Server::disks);
            self.oracle.delivered(node, txn.zxid, &txn.bytes, disks);
            ops::apply(&mut process.tree, &txn.bytes, &mut Unwatched)
                .expect("a committed transaction can be read");
            if let Some(serving) = &mut process.serving {
                serving.applied(txn.zxid);
            }
        }

        if from < until {
            self.oracle.tree_is_at(node, &process.tree);
        }
        self.servers[node].process = Some(process);
    }
}
